// Keeps a page up to date without a reload: when there is news, it loads the page again and changes only what differs. So the
// server alone decides how things look, and focus, selection and place stay. Foreign text never becomes markup here.
//
//   <main>   data-page     is live                       data-ended         is not loaded again
//            data-every    also loaded every so many ms  data-news="false"  only so
//   inside   data-live     is updated (needs an id)      data-keep          is never touched
//            data-list     holds still under the reader  data-still         holds still together with the lists
//   <form>   data-act      is sent without leaving       data-ask           the same after a question
"use strict";
(() => {
  const PAUSE_MS = 500; // between two loads, so that a burst of news is one
  const PAUSE_FACTOR = 3; // the pause is also this many times as long as the last load took
  const RETRY_MS = 1000;
  const MOVING_MS = 1000; // progress, output and load change without news
  const IDLE_MS = 30000;
  const BEAT_SLACK_MS = 200; // loads begin at beats, which are not exactly a second apart
  const NOTE_MS = 8000;
  const HELD_ROWS = 100;
  const by = (id) => document.getElementById(id);
  const put = (node, text) => { if (node && node.textContent !== text) node.textContent = text; };
  const set = (node, name, value) => { if (node.getAttribute(name) !== value) node.setAttribute(name, value); };
  const all = (root, selector) => [...root.querySelectorAll(selector)];
  const sleep = (ms) => new Promise((wake) => setTimeout(wake, ms));
  const tell = (name, detail) => document.dispatchEvent(new CustomEvent("understudy:" + name, { detail }));
  const main = by("main"), conn = by("conn"), pause = by("pause");

  // Times are the reader's own and are counted on here, by the clock of the server and in the words of text.rs.
  const full = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium", hourCycle: "h23" });
  const pad = (number, digits = 2) => String(number).padStart(digits, "0");
  const minutes = (date) => pad(date.getHours()) + ":" + pad(date.getMinutes());
  const clock = (date) => minutes(date) + ":" + pad(date.getSeconds());
  let aheadMs = Number(document.body.dataset.now) - Date.now();
  const whole = (seconds, unit) => Math.floor(seconds / unit);
  const distance = (s) => (s < 60 ? s + " s" : s < 3600 ? whole(s, 60) + " min" : s < 86400 ? whole(s, 3600) + " h" : whole(s, 86400) + " d");
  const duration = (s) => {
    const [rest, unit] = s < 60 ? [0] : s < 300 ? [s % 60, "s"] : s < 3600 ? [0] : s < 86400 ? [whole(s, 60) % 60, "min"] : [whole(s, 3600) % 24, "h"];
    return distance(s) + (rest ? " " + rest + " " + unit : "");
  };
  const count = (root) => all(root, "time[data-ago], time[data-since]").forEach((time) => {
    const pastMs = Date.now() + aheadMs - Date.parse(time.dateTime), seconds = whole(Math.abs(pastMs), 1000);
    if (Number.isNaN(pastMs)) return;
    if (time.hasAttribute("data-since")) put(time, duration(pastMs < 0 ? 0 : seconds));
    else if (pastMs > -1000 && pastMs < 5000) put(time, "now");
    else put(time, pastMs < 0 ? "in " + distance(seconds) : distance(seconds) + (time.dataset.ago ? "" : " ago"));
  });
  const isLoopback = /^(localhost|127\..*|\[::1\])$/.test(location.hostname);
  const localize = (root) => {
    for (const time of all(root, "time[datetime]")) {
      const date = new Date(time.dateTime), isToday = date.toDateString() === new Date().toDateString();
      if (Number.isNaN(date.getTime())) continue;
      time.title = full.format(date);
      if (time.hasAttribute("data-exact")) put(time, time.title);
      if (time.dataset.clock === "") put(time, clock(date) + "." + pad(date.getMilliseconds(), 3));
      if (time.dataset.clock) put(time, (isToday ? "" : date.toLocaleDateString(undefined, { month: "short", day: "numeric" }) + " ") + minutes(date));
    }
    count(root);
    all(root, "[data-script]").forEach((part) => { part.hidden = false; });
    // The names of containers are known among themselves only; their ports are published here.
    if (isLoopback) all(root, "#others a, a[data-node-link]").forEach((link) => { link.hostname = location.hostname; });
  };

  // What the reader holds stays as it is. All lists hold together, because one that changes moves those below it.
  const hasSelection = (node) => { const now = getSelection(); return !now.isCollapsed && now.containsNode(node, true); };
  const lists = () => all(main, "[data-list]");
  const boxOf = (list) => list.closest(".panel") || list;
  const isTouched = (list) => list.children.length > 0 && (list.contains(document.activeElement) || hasSelection(list)
    || list.querySelector(":checked") || list.getBoundingClientRect().top < 0 || list.scrollTop > 0
    || (matchMedia("(hover: hover)").matches && boxOf(list).matches(":hover")));
  let held = null; // while lists hold during a merge: the fresh page, its rows by key, and the new rows of each panel
  let isBehind = false; // the lists differ from what they would be

  // Makes `to` equal to `from`. Elements with a key or id stay the same elements.
  const keyOf = (node) => (node.nodeType === Node.ELEMENT_NODE ? node.dataset.key || node.id : "");
  const isAlike = (a, b) => a && a.nodeName === b.nodeName && keyOf(a) === keyOf(b);
  const OWN_ATTRIBUTES = ["open", "style", "data-tight"];
  const copyAttributes = (to, from) => {
    for (const { name } of [...to.attributes]) if (!from.hasAttribute(name) && !OWN_ATTRIBUTES.includes(name)) to.removeAttribute(name);
    for (const { name, value } of from.attributes) if (name !== "open") set(to, name, value);
  };
  const regions = (root) => all(root, "[data-live]").filter((region) => !root.contains(region.parentElement.closest("[data-live]")) || region.parentElement.closest("[data-live]") === root);
  const morph = (to, from) => {
    if (to.nodeType !== Node.ELEMENT_NODE) { if (to.data !== from.data) to.data = from.data; return; }
    if (to.matches("[data-keep], [data-busy], .news")) return;
    if (held && to.hasAttribute("data-list")) { holdList(to, from); return; }
    if (held && to.hasAttribute("data-still")) { isBehind ||= !to.isEqualNode(from); regions(to).forEach(mergeRegion); return; }
    const isChanged = to.nodeName === "TR" && to.dataset.state !== from.dataset.state;
    copyAttributes(to, from);
    if (isChanged) to.classList.add("changed");
    const wanted = new Set([...from.childNodes].map(keyOf));
    for (const child of [...to.childNodes]) if (keyOf(child) && !wanted.has(keyOf(child))) child.remove();
    const known = new Map([...to.childNodes].filter(keyOf).map((child) => [keyOf(child), child]));
    let at = to.firstChild;
    for (const want of [...from.childNodes]) {
      const have = keyOf(want) ? known.get(keyOf(want)) : isAlike(at, want) ? at : null;
      if (!have || have.nodeName !== want.nodeName) { to.insertBefore(document.importNode(want, true), at); continue; }
      if (have === at) at = at.nextSibling; else to.insertBefore(have, at);
      morph(have, want);
    }
    while (at) { const next = at.nextSibling; at.remove(); at = next; }
  };

  // Known rows change in place, wherever the fresh page has them. New rows are only counted.
  const holdList = (list, fresh) => {
    const rows = [...list.children], wanted = fresh ? [...fresh.children] : [];
    const own = new Map(wanted.map((row) => [keyOf(row), row]));
    isBehind ||= rows.map(keyOf).join() !== wanted.map(keyOf).join();
    for (const row of rows.filter(keyOf)) {
      const now = own.get(keyOf(row)) || held.rows.get(row.dataset.look + keyOf(row));
      if (now && row.matches(".group")) now.hidden = row.hidden;
      if (now && !hasSelection(row)) morph(row, now);
      else if (!now && list.dataset.list !== "log" && !row.matches(".group") && !isFinal(row)) row.dataset.gone = "true";
    }
    const known = new Set(all(boxOf(list), "[data-list] > *").concat(rows).map(keyOf));
    const unknown = wanted.filter((row) => !known.has(keyOf(row)) && !row.matches(".group"));
    held.news.set(boxOf(list), [...held.news.get(boxOf(list)) || [], ...unknown]);
  };
  const isFinal = (row) => row.dataset.look && (row.dataset.state === "succeeded" || row.hasAttribute("data-retried"));
  const hasEnded = (row) => ["succeeded", "failed", "cancelled"].includes(row.dataset.state);
  const showNews = (list) => {
    const button = boxOf(list).querySelector(".news"), rows = (held && held.news.get(boxOf(list))) || [];
    if (!button) return;
    const noun = (plural) => (rows.length === 1 ? plural.replace(/e?s$/, (end) => (plural.endsWith("ches") ? "" : end.slice(0, -1))) : plural);
    const areJobs = rows.every((row) => row.dataset.jobId);
    const words = list.dataset.noun ? "new " + noun(list.dataset.noun) : !areJobs ? "new" : rows.every(hasEnded) ? noun("jobs") + " ended meanwhile" : "new " + noun("jobs");
    put(button, rows.length + " " + words + ": show");
    button.hidden = rows.length === 0;
  };
  // Jobs that have left their list stay on the page while it holds, so their state is asked for by id.
  const loadHeldRows = async (fresh) => {
    const rows = new Map(all(fresh, "tr[data-look]").map((row) => [row.dataset.look + keyOf(row), row]));
    const left = all(main, "[data-list] > tr[data-look]").filter((row) => !rows.has(row.dataset.look + keyOf(row)) && !isFinal(row));
    for (const look of new Set(left.map((row) => row.dataset.look))) {
      const ids = left.filter((row) => row.dataset.look === look).slice(0, HELD_ROWS).map((row) => ["id", row.dataset.jobId]);
      const answer = await fetch("/jobs/rows?" + new URLSearchParams([["look", look], ...ids]));
      const table = parse(answer.ok ? await answer.text() : "");
      localize(table);
      all(table, "tr").forEach((row) => rows.set(look + keyOf(row), row));
    }
    return rows;
  };

  const isAtEnd = (box) => box.scrollTop + box.clientHeight >= box.scrollHeight - 8;
  const toEnd = (box) => { box.scrollTop = box.scrollHeight; };
  let freshPage = null;
  const mergeRegion = (region) => {
    const now = freshPage.getElementById(region.id), isList = region.hasAttribute("data-list");
    if (held && isList) holdList(region, now);
    else if (now && !(region.id === "alert" && loss) && (isList || held && region.querySelector("[data-list]") || !hasSelection(region))) morph(region, now);
  };
  const merge = (fresh, heldRows) => {
    const follows = !by("follow") || by("follow").checked;
    const ends = all(main, "[data-end]").filter((box) => follows && isAtEnd(box)).map((box) => box.id);
    const rows = all(main, "[data-list] > tr"), height = (row) => row.getBoundingClientRect().height;
    const heights = heldRows ? rows.map(height) : [];
    [freshPage, held, isBehind] = [fresh, heldRows && { rows: heldRows, news: new Map() }, false];
    regions(document.body).forEach(mergeRegion);
    lists().forEach(showNews);
    if (held) {
      const changed = rows.map((row, at) => [row, heights[at], height(row)]).filter(([, before, now]) => Math.abs(now - before) > 0.1);
      for (const [row, before, now] of changed) { row.style.height = before + "px"; if (now > before) row.dataset.tight = "true"; }
      isBehind ||= changed.length > 0;
    } else {
      rows.forEach((row) => { row.removeAttribute("style"); row.removeAttribute("data-tight"); });
    }
    [freshPage, held] = [null, null];
    copyAttributes(main, fresh.getElementById("main"));
    if (document.title !== fresh.title) document.title = fresh.title;
    ends.forEach((id) => by(id) && toEnd(by(id)));
    tell("merged");
  };

  // Revisions are epoch.index.n. A node that is behind the one asked before must not turn the page back.
  const isOlder = (rev, than) => {
    const [a, b] = [rev, than].map((one) => String(one || "").split(".").map(Number));
    const at = [0, 1, 2].find((i) => (a[i] || 0) !== (b[i] || 0));
    return at !== undefined && (a[at] || 0) < (b[at] || 0);
  };
  const toLogin = () => location.assign("/login?to=" + encodeURIComponent(location.pathname + location.search));
  const parse = (text) => new DOMParser().parseFromString(text, "text/html");
  let pausedAt = null, loadedAt = Date.now();
  // Loads the page again. True: it shows at least the revision `since`.
  const load = async (showsNew, since) => {
    const address = new URL(location.href);
    address.hash = "";
    loadedAt = Date.now();
    const answer = await fetch(address, { headers: { accept: "text/html" }, cache: "no-store" });
    if (answer.redirected && new URL(answer.url).pathname === "/login") return toLogin();
    if (!answer.ok) return false;
    const fresh = parse(await answer.text()), now = fresh.getElementById("main");
    if (!now || now.dataset.page !== main.dataset.page) return false;
    if ((!now.dataset.rev && main.dataset.rev) || isOlder(now.dataset.rev, main.dataset.rev) || isOlder(now.dataset.rev, since)) return false;
    // A slow answer makes the server's clock seem behind, so small differences do not move the times.
    const ahead = Number(fresh.body.dataset.now) - Date.now();
    if (ahead > aheadMs || aheadMs - ahead > IDLE_MS) aheadMs = ahead;
    localize(fresh);
    tell("fresh", fresh);
    const heldRows = !showsNew && lists().some(isTouched) ? await loadHeldRows(fresh) : null;
    if (pausedAt) return true;
    merge(fresh, heldRows);
    doNext();
    return true;
  };
  let turn = Promise.resolve();
  const refresh = (showsNew = false, since = "") => {
    if (!main.dataset.page) return Promise.resolve(true);
    turn = turn.then(() => load(showsNew, since)).catch(() => false);
    return turn;
  };

  // News. The page is loaded again when something has changed, and now and then for what changes without news.
  let isStale = false, isBusy = false, seen = "", loss = "", isLost = false, wasLeader = false;
  const work = async () => {
    if (isBusy) return;
    isBusy = true;
    while (isStale && !document.hidden && !pausedAt && !isLost && !main.hasAttribute("data-ended")) {
      isStale = false;
      const began = performance.now(), isDone = await refresh();
      if (!isDone) isStale = true;
      await sleep(Math.max(isDone ? PAUSE_MS : RETRY_MS, Math.min(IDLE_MS / 6, PAUSE_FACTOR * (performance.now() - began))));
    }
    isBusy = false;
  };
  const showConnection = () => {
    put(conn, isLost ? "reconnecting" : pausedAt ? "paused at " + minutes(pausedAt) : "live");
    set(conn, "data-on", isLost ? "false" : pausedAt ? "held" : "true");
  };
  const others = () => all(by("others"), "a").filter((link) => link.host !== location.host);
  const setLoss = (kind, text) => {
    if (loss === kind) return;
    loss = kind;
    document.body.dataset.old = String(Boolean(kind));
    by("alert").replaceChildren();
    if (!kind) { isStale = true; return; }
    const alert = by("alert").appendChild(document.createElement("p"));
    alert.setAttribute("role", "alert");
    alert.append(text);
    others().forEach((link, i) => alert.append(i ? " · " : " Continue at ", link.cloneNode(true)));
  };
  const onLost = async (at) => {
    isLost = true;
    showConnection();
    if (loss === "silent") return;
    setLoss("silent", "No answer from " + location.host + " since " + clock(new Date(at)) + ". Showing the last known state.");
    const answer = await fetch("/api/v1/status", { cache: "no-store" }).catch(() => null);
    if (answer && answer.status === 401) toLogin();
  };
  const onNews = ({ beat, at, lost }) => {
    if (lost) { onLost(lost); return; }
    isLost = false;
    showConnection();
    if (beat.quorum) wasLeader = beat.leader === beat.node;
    // A leader steps down because it misses the others, so it knows before they are asked.
    if (beat.quorum || (beat.electing && !wasLeader && loss !== "quorum")) setLoss("", "");
    else setLoss("quorum", "No majority of the voters can be reached since " + clock(new Date(at))
      + ": new jobs are refused, reads still work, and what is shown may be old.");
    const now = [beat.rev, beat.leader, beat.term, beat.nodes].join(" ");
    if (now !== seen && main.dataset.news !== "false") isStale = true;
    seen = now;
    if (document.hidden || pausedAt) return;
    tell("beat", beat);
    const every = Number(main.dataset.every) || (main.querySelector("[data-state=running]:not(.tabs a)") ? MOVING_MS : IDLE_MS);
    if (Date.now() - loadedAt > every - BEAT_SLACK_MS || (isBehind && !lists().some(isTouched))) isStale = true;
    count(document);
    work();
  };
  const follow = () => {
    if (!window.SharedWorker) { window.followNews(onNews); return; }
    const worker = new SharedWorker("/assets/live.js", "understudy");
    worker.onerror = () => window.followNews(onNews);
    worker.port.onmessage = (event) => onNews(event.data);
    window.addEventListener("pagehide", () => worker.port.postMessage("closed"));
    window.addEventListener("pageshow", (event) => { if (event.persisted) location.reload(); });
  };
  document.addEventListener("visibilitychange", work);
  const setPaused = (isPaused) => {
    pausedAt = isPaused ? new Date() : null;
    pause.setAttribute("aria-pressed", String(isPaused));
    pause.title = isPaused ? "Resume updates" : "Pause updates";
    pause.setAttribute("aria-label", pause.title);
    showConnection();
  };
  // Whoever changes something wants to see the result.
  const resume = () => { if (pausedAt) setPaused(false); };
  pause.addEventListener("click", () => { setPaused(!pausedAt); if (!pausedAt) refresh(true); });

  let noteTimer = 0;
  const say = (text, isError = false) => {
    put(by("note"), text);
    by("note").dataset.bad = String(isError);
    clearTimeout(noteTimer);
    noteTimer = setTimeout(() => put(by("note"), ""), isError ? 3 * NOTE_MS : NOTE_MS);
  };
  // Fields can hide the properties of their form, so its attributes are read.
  const actionOf = (form, button) => (button && button.getAttribute("formaction")) || form.getAttribute("action") || location.href;
  const nameOf = (button) => (button ? button.getAttribute("aria-label") || button.textContent : "").replace(/\s*…\s*$/, "").trim();
  const request = (form, button) => ({ form, button, action: actionOf(form, button), body: new URLSearchParams(new FormData(form, button)) });
  const act = async ({ form, button, action, body }) => {
    if (button.dataset.busy) return;
    button.dataset.busy = "true";
    button.setAttribute("aria-disabled", "true");
    say(nameOf(button) + " …");
    const answer = await fetch(action, { method: "POST", headers: { accept: "text/html" }, body }).catch(() => null);
    if (answer && answer.redirected && new URL(answer.url).pathname === "/login") { toLogin(); return; }
    const page = parse(answer ? await answer.text().catch(() => "") : ""), isDone = Boolean(answer && answer.ok);
    const said = page.querySelector(isDone ? "[data-said]" : "main .error");
    const warnings = said ? [...page.querySelectorAll("[data-code]")].map((warning) => warning.textContent) : [];
    if (isDone) say(said ? [said.textContent, ...warnings].join(". ") : "", warnings.length > 0);
    else say("That did not work: " + (said ? said.textContent : "no answer came."), true);
    ["data-busy", "aria-disabled"].forEach((name) => button.removeAttribute(name));
    if (isDone) tell("acted", form);
    if (isDone && !main.dataset.page) location.reload();
    resume();
    await refresh();
  };
  // What cannot be undone is asked once more, as the page behind the button does without a script.
  let asked = null;
  const ask = (wanted, title, text) => {
    asked = wanted;
    put(by("confirm-title"), title);
    put(by("confirm-text"), text);
    by("confirm").returnValue = "";
    by("confirm").showModal();
  };
  by("confirm").addEventListener("close", () => { if (by("confirm").returnValue === "confirm" && asked) act(asked); });
  document.addEventListener("submit", (event) => {
    const form = event.target, button = event.submitter || form.querySelector("button");
    const { ask: text, title, act: isAct } = { ...form.dataset, ...(button ? button.dataset : {}) };
    if (text === undefined && isAct === undefined) return;
    event.preventDefault();
    if (text) ask(request(form, button), title || nameOf(button) + "?", text); else act(request(form, button));
  });
  // The demo presses its next button by itself, once.
  const pressed = new Set();
  const doNext = () => {
    const next = main.querySelector("form[data-now]");
    if (!next || pressed.has(actionOf(next))) return;
    pressed.add(actionOf(next));
    act(request(next, next.querySelector("button")));
  };

  document.addEventListener("click", async (event) => {
    const button = event.target.closest(".news, [data-copy]");
    if (!button) return;
    if (button.matches(".news")) {
      const box = button.closest(".panel") || main;
      resume();
      await refresh(true);
      if (box.getBoundingClientRect().top < 0) box.scrollIntoView();
      return;
    }
    const text = by(button.dataset.copy);
    getSelection().selectAllChildren(text);
    // Without https there is no clipboard: the text is selected, ready to be copied by hand.
    if (navigator.clipboard) await navigator.clipboard.writeText(text.textContent).then(() => say("Copied"), () => {});
  });
  by("theme").addEventListener("change", () => {
    fetch("/theme", { method: "POST", body: new URLSearchParams(new FormData(by("theme"))), redirect: "manual", keepalive: true }).catch(() => {});
  });
  all(document, "input[data-zone]").forEach((zone) => { zone.value = zone.value || Intl.DateTimeFormat().resolvedOptions().timeZone; });
  all(document, "[data-end]").forEach(toEnd);
  window.understudy = { refresh, resume, say, localize, morph, toLogin };
  localize(document);
  follow();
})();
