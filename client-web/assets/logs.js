// Log lines come without news of the cluster, and counting them is costly. So the page asks the log store whether there is a new one,
// and is loaded again only then.
"use strict";
(() => {
  const POLL_MS = 2000;
  const PATIENCE_MS = 2000;
  const PAUSE_FACTOR = 3; // the pause is also this many times as long as the last turn took
  const by = (id) => document.getElementById(id);

  const poll = async () => {
    const began = performance.now(), address = by("histogram").dataset.poll;
    if (address && !document.hidden && by("conn").dataset.on === "true") {
      const answer = await fetch(address, { cache: "no-store", signal: AbortSignal.timeout(PATIENCE_MS) }).catch(() => null);
      const found = answer && answer.ok ? await answer.json().catch(() => null) : null;
      // Without an answer, the page says why.
      if (!found || found.items.length > 0) await understudy.refresh();
    }
    setTimeout(poll, Math.max(POLL_MS, PAUSE_FACTOR * (performance.now() - began)));
  };
  setTimeout(poll, POLL_MS);

  // Lines show only the time of day, so the first one of each earlier day gets its date.
  const markDays = (page) => {
    let day = new Date().toDateString();
    for (const time of page.querySelectorAll("#log time")) {
      const date = new Date(time.dateTime);
      if (date.toDateString() !== day) time.parentElement.dataset.day = date.toLocaleDateString(undefined, { dateStyle: "full" });
      day = date.toDateString();
    }
  };
  markDays(document);
  document.addEventListener("understudy:fresh", ({ detail: fresh }) => markDays(fresh));

  // The lines stay while neither the log store nor the nodes can be searched.
  document.addEventListener("understudy:fresh", ({ detail: fresh }) => {
    if (!fresh.getElementById("away")) return;
    for (const id of ["levels", "log", "below"]) fresh.getElementById(id).replaceWith(fresh.importNode(by(id), true));
  });

  // A line whose context is opened or closed stays at its place on the screen.
  by("log").addEventListener("click", (event) => {
    const link = event.target.closest('a[href*="around="]'), line = link && by(link.hash.slice(1));
    if (line) sessionStorage.setItem("line", JSON.stringify([line.id, line.getBoundingClientRect().top]));
  });
  const [id, top] = JSON.parse(sessionStorage.getItem("line") || "[]");
  sessionStorage.removeItem("line");
  const chosen = document.querySelector("#log [aria-current]");
  if (!chosen || performance.getEntriesByType("navigation")[0].type !== "navigate") return;
  const isOnScreen = chosen.id === id && top >= 0 && top < innerHeight - chosen.offsetHeight;
  const place = () => scrollBy(0, chosen.getBoundingClientRect().top - (isOnScreen ? top : innerHeight / 3));
  place();
  // The browser goes to the anchor and the focus by itself until the page has loaded.
  addEventListener("load", () => requestAnimationFrame(place));
})();
