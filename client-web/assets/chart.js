// Charts: times in the reader's zone, and the values of the step that is pointed at or chosen with the arrow keys.
"use strict";
(() => {
  const STEP = 4; // as in chart.rs
  const DAY_MS = 86400000;
  const clock = new Intl.DateTimeFormat(undefined, { timeStyle: "short", hourCycle: "h23" });
  const day = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric" });
  const localize = (root) => root.querySelectorAll("time[data-tick]").forEach((time) => {
    time.textContent = (time.dataset.tick ? day : clock).format(new Date(time.dateTime));
  });
  let chosen = null;
  const show = (chart, at) => {
    const [from, step, steps] = ["from", "step", "steps"].map((name) => Number(chart.dataset[name]));
    const texts = chart.dataset.texts ? chart.dataset.texts.split("|") : [];
    at = Math.max(0, Math.min(steps - 1, at));
    const begin = from + at * step, text = texts[at - (steps - texts.length)] || "not known";
    const events = [...chart.querySelectorAll(".event")].filter((event) => event.dataset.at >= begin && event.dataset.at < begin + step);
    const time = (steps * step > DAY_MS ? day.format(begin) + " " : "") + clock.format(begin);
    const said = [time + " " + text, ...events.slice(-1).map((event) => event.textContent)].join("; ");
    const readout = chart.querySelector(".readout"), mark = chart.querySelector(".s-chosen");
    if (chosen && chosen.chart !== chart) hide();
    if (readout.textContent !== said) readout.textContent = said;
    mark.setAttribute("x", at * STEP);
    mark.setAttribute("width", STEP);
    chosen = { chart, at };
  };
  const hide = () => {
    if (!chosen) return;
    chosen.chart.querySelector(".readout").textContent = "";
    chosen.chart.querySelector(".s-chosen").setAttribute("width", 0);
    chosen = null;
  };
  const chartOf = (event) => event.target.closest?.(".chart[data-texts] > svg")?.parentElement;
  const point = (event) => {
    const chart = chartOf(event);
    if (!chart) { hide(); return; }
    const box = chart.querySelector("svg").getBoundingClientRect();
    show(chart, Math.floor(((event.clientX - box.left) / box.width) * chart.dataset.steps));
  };
  document.addEventListener("pointermove", point);
  document.addEventListener("pointerdown", point);
  document.addEventListener("focusin", (event) => { if (chartOf(event) && chosen?.chart !== chartOf(event)) show(chartOf(event), Infinity); });
  document.addEventListener("focusout", (event) => { if (chosen?.chart === chartOf(event)) hide(); });
  document.addEventListener("keydown", (event) => {
    const chart = chartOf(event), move = { ArrowLeft: -1, ArrowRight: 1, Home: -Infinity, End: Infinity }[event.key];
    if (event.key === "Escape") hide();
    if (!chart || !move || event.altKey) return;
    event.preventDefault();
    show(chart, (chosen?.chart === chart ? chosen.at : Number(chart.dataset.steps)) + move);
  });
  document.addEventListener("understudy:fresh", (event) => localize(event.detail));
  document.addEventListener("understudy:merged", () => { if (chosen) show(chosen.chart, chosen.at); });
  localize(document);
})();
