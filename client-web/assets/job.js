// The page of one job or batch: keeps the output still under its reader, and notices what happens to something that has ended.
"use strict";
(() => {
  const WATCH_MS = 3000; // between two questions, and only after news
  const WATCHED = 5;
  const by = (id) => document.getElementById(id);
  const main = by("main"), follow = by("follow");

  // A page with data-ended is loaded again only if the field `data-field` of the answer at `data-watch` is no longer `data-value`.
  let askedRev = "", askedAt = 0;
  const hasChanged = async ({ dataset: { watch, field, value } }) => {
    const answer = await fetch(watch, { cache: "no-store" });
    return answer.ok && String((await answer.json())[field]) !== value;
  };
  document.addEventListener("understudy:beat", async ({ detail: { rev } }) => {
    if (!main.hasAttribute("data-ended") || rev === askedRev || Date.now() - askedAt < WATCH_MS) return;
    [askedRev, askedAt] = [rev, Infinity];
    try {
      const changes = await Promise.all([...main.querySelectorAll("[data-watch]")].slice(0, WATCHED).map(hasChanged));
      if (changes.includes(true)) { askedRev = ""; await understudy.refresh(); }
    } catch {
      askedRev = "";
    }
    askedAt = Date.now();
  });
  if (!by("printed")) return;

  // Lines are replaced only while the reader follows the end: a page has room for only some of them.
  const isAtEnd = (box) => box.scrollTop + box.clientHeight >= box.scrollHeight - 8;
  const isFollowing = () => !follow || follow.checked;
  let top = null, isBehind = false;
  document.addEventListener("understudy:fresh", ({ detail: fresh }) => {
    const lines = by("output-lines"), now = fresh.getElementById("output-lines");
    // Between the end of a program and its result, nobody has its output.
    const isGap = lines.dataset.attempt === now.dataset.attempt && !fresh.getElementById("output");
    const isHeld = Boolean(by("output")) && (isGap || (!isFollowing() && !isContinued(now)));
    lines.toggleAttribute("data-keep", isHeld);
    isBehind = isHeld && !isGap;
    fresh.getElementById("outcome").toggleAttribute("data-reserved", by("outcome").hasAttribute("data-reserved"));
    top = by("printed").matches(":hover, :focus-within") ? by("printed").getBoundingClientRect().top : null;
  });
  // True if the fresh lines begin with those that are shown, so that nothing moves.
  const isContinued = (now) => {
    const rows = now.querySelectorAll("li");
    return [...by("output").children].slice(0, -1).every((row, at) => rows[at] && rows[at].textContent === row.textContent);
  };
  document.addEventListener("understudy:merged", () => {
    if (top !== null) scrollBy(0, by("printed").getBoundingClientRect().top - top);
    if (follow && follow.checked) toEnd();
  });
  const toEnd = () => { if (by("output")) by("output").scrollTop = by("output").scrollHeight; };
  const goOn = () => {
    const address = new URL(location.href), isAsked = ["line", "find"].some((name) => address.searchParams.get(name));
    ["line", "find", "found"].forEach((name) => address.searchParams.delete(name));
    address.hash = "";
    history.replaceState(null, "", address);
    toEnd();
    if (isBehind || isAsked) understudy.refresh();
  };
  if (follow) {
    follow.addEventListener("change", () => { if (follow.checked) goOn(); });
    by("printed").addEventListener("scroll", ({ target }) => {
      if (target !== by("output") || follow.checked === isAtEnd(target) || target.querySelector("[aria-current]")) return;
      follow.checked = isAtEnd(target);
      if (follow.checked) goOn();
    }, true);
  }

  // The number of a line that is shown makes the address of that line, without a load.
  by("printed").addEventListener("click", (event) => {
    const link = event.target.closest("#output li[id] > a");
    if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    history.replaceState(null, "", link.href);
    choose(link.parentElement);
  });
  // Line numbers are too many to be stops of the Tab key. In the output, Enter leads to the first that is seen, and arrows to others.
  by("printed").addEventListener("keydown", (event) => {
    const links = [...by("printed").querySelectorAll("#output li[id] > a")], at = links.indexOf(event.target);
    const isSeen = (link) => link.getBoundingClientRect().top >= event.target.getBoundingClientRect().top;
    const step = at >= 0 && { ArrowUp: -1, ArrowDown: 1 }[event.key];
    const next = event.key === "Enter" && event.target === by("output") ? links.find(isSeen) : step && links[at + step];
    if (next) { event.preventDefault(); next.focus(); }
  });
  const choose = (row) => {
    by("output").querySelectorAll("[aria-current]").forEach((other) => other.removeAttribute("aria-current"));
    row.setAttribute("aria-current", "true");
    if (follow) follow.checked = false;
  };
  const showLine = () => {
    const row = /^#L\d+$/.test(location.hash) && by(location.hash.slice(1));
    if (row) { choose(row); row.scrollIntoView({ block: "nearest" }); }
  };
  window.addEventListener("hashchange", showLine);
  showLine();
  by("attempt").addEventListener("change", () => by("find").requestSubmit());
  by("find").addEventListener("submit", () => { by("find").action = location.pathname + (by("find").elements.find.value ? "#found" : "#printed"); });
})();
