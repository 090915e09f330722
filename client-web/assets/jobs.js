// The list of jobs: each button below it says how many of the ticked jobs it would change, and sends just those.
"use strict";
(() => {
  const form = document.getElementById("picks"), pickAll = document.getElementById("pick-all");
  const boxes = () => [...form.querySelectorAll(".pick input")];
  const waits = ({ state }) => ["queued", "blocked", "scheduled"].includes(state);
  const FITS = {
    retry: (row) => ["failed", "cancelled"].includes(row.state) && !("retried" in row),
    hold: (row) => waits(row) && !("held" in row),
    release: (row) => waits(row) && "held" in row,
    cancel: (row) => waits(row) || row.state === "running",
  };
  const ticked = (action) => boxes().filter((box) => box.checked && FITS[action](box.closest("tr").dataset));
  const show = (mayMove) => {
    const count = boxes().filter((box) => box.checked).length;
    Object.assign(pickAll, { checked: count > 0 && count === boxes().length, indeterminate: count > 0 && count < boxes().length });
    for (const button of form.querySelectorAll("[data-for]")) {
      const action = button.dataset.for, fitting = ticked(action).length, label = action[0].toUpperCase() + action.slice(1) + " " + fitting;
      // A button keeps its place when the last of its jobs changes, so that no other comes under the pointer.
      button.disabled = fitting === 0;
      if (mayMove || fitting > 0) button.hidden = fitting === 0;
      button.querySelector("span").textContent = label;
      button.dataset.title = label + (fitting === 1 ? " job?" : " jobs?");
    }
  };
  let pressed = "";
  form.addEventListener("submit", (event) => { pressed = event.submitter.dataset.for; });
  form.addEventListener("formdata", ({ formData }) => {
    formData.delete("id");
    ticked(pressed).forEach((box) => formData.append("id", box.value));
    formData.set("count", ticked(pressed).length);
  });
  // With Shift, all from the box that was ticked before.
  let last = null;
  form.addEventListener("click", ({ target, shiftKey }) => {
    const all = boxes(), ends = [all.indexOf(last), all.indexOf(target)].sort((a, b) => a - b);
    if (target === pickAll) all.forEach((box) => { box.checked = pickAll.checked; });
    else if (!all.includes(target)) return;
    else if (shiftKey && ends[0] >= 0) all.slice(ends[0], ends[1] + 1).forEach((box) => { box.checked = target.checked; });
    last = target;
    show(true);
  });
  document.addEventListener("understudy:merged", () => show(false));
  document.addEventListener("understudy:acted", () => { boxes().forEach((box) => { box.checked = false; }); show(true); });
  // Empty fields stay out of the address.
  document.getElementById("filter").addEventListener("formdata", ({ formData }) => {
    for (const name of new Set(formData.keys())) if (formData.getAll(name).every((value) => !value)) formData.delete(name);
  });
  show(true);
})();
