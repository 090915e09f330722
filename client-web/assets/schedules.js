// The form of a schedule: the next times while the user types, and the sheet that holds it on the list.
"use strict";
(() => {
  const TYPING_MS = 250;
  const by = (id) => document.getElementById(id);
  const cron = by("s-cron"), zone = by("s-timezone");

  let timer = 0, asked = null;
  const preview = async () => {
    const query = String(asked = new URLSearchParams({ cron: cron.value, timezone: zone.value }));
    const answer = await fetch("/schedule-preview?" + query).catch(() => null);
    const text = answer && answer.ok && !answer.redirected ? await answer.text() : "";
    // Answers can overtake each other.
    if (!text || query !== String(asked)) return;
    const fresh = new DOMParser().parseFromString(text, "text/html");
    understudy.localize(fresh);
    for (const id of ["preview", "s-cron-error", "s-timezone-error"]) understudy.morph(by(id), fresh.getElementById(id));
    for (const input of [cron, zone]) input.setAttribute("aria-invalid", fresh.getElementById(input.id).getAttribute("aria-invalid"));
  };
  const soon = () => { clearTimeout(timer); timer = setTimeout(preview, TYPING_MS); };
  [cron, zone].forEach((input) => input.addEventListener("input", soon));
  // The list of the next times stays true when the first of them has passed.
  document.addEventListener("understudy:merged", () => {
    const first = document.querySelector("#preview time");
    if (first && Date.parse(first.dateTime) < Date.now()) soon();
  });
  cron.form.querySelector('[value="preview"]').addEventListener("click", (event) => { event.preventDefault(); preview(); });
  zone.addEventListener("focus", () => by("zones").append(...Intl.supportedValuesOf("timeZone").map((name) => new Option(name))), { once: true });

  // Without a script the sheet is opened by its address. As a modal dialog it keeps the focus, and Escape closes it.
  const sheet = cron.closest("dialog");
  if (!sheet) return;
  const open = () => { sheet.showModal(); by("s-name").focus(); };
  sheet.dataset.modal = "true";
  document.addEventListener("click", (event) => {
    const link = event.target.closest('a[href="#add"], .sheet a[href="#main"]');
    if (!link) return;
    event.preventDefault();
    if (sheet.contains(link)) sheet.close(); else open();
  });
  // The browser gives the focus to the target of the address while the page loads.
  if (location.hash === "#add") { history.replaceState(null, "", location.pathname + location.search); open(); }
})();
