// Keeps a page up to date without a reload: when there is news, it loads the page again and changes only what differs. So the
// server alone decides how things look, and focus, selection and place stay. Foreign text never becomes markup here.
"use strict";
(() => {
  const PAUSE_MS = 250; // between two refreshes, so that a burst of news is one
  const RETRY_MS = 1000;
  const MOVING_MS = 900; // progress, output and load change without news
  const IDLE_MS = 5000; // so do times
  const SLOW_MS = 3000;
  const by = (id) => document.getElementById(id);
  const put = (node, text) => { if (node && node.textContent !== text) node.textContent = text; };
  const each = (root, selector, work) => root.querySelectorAll(selector).forEach(work);
  const sleep = (ms) => new Promise((wake) => setTimeout(wake, ms));
  const main = by("main"), conn = by("conn"), list = by("jobs"), more = by("more");
  const isLive = Boolean(main.dataset.page);
  // 128 random bits; crypto.randomUUID is not there on plain http.
  const random = () => [...crypto.getRandomValues(new Uint8Array(16))].map((b) => b.toString(16).padStart(2, "0")).join("");

  // Times are the reader's own, and links lead to nodes as the reader reaches them.
  const full = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium", hourCycle: "h23" });
  const clock = (date) => date.toLocaleTimeString(undefined, { hourCycle: "h23" });
  const isLoopback = /^(localhost|127\..*|\[::1\])$/.test(location.hostname);
  const localize = (root) => {
    each(root, "time[datetime]", (time) => {
      const date = new Date(time.dateTime);
      if (Number.isNaN(date.getTime())) return;
      time.title = full.format(date);
      if (time.hasAttribute("data-exact")) put(time, full.format(date));
      if (time.hasAttribute("data-clock")) put(time, clock(date) + "." + String(date.getMilliseconds()).padStart(3, "0"));
    });
    // The names of containers are known among themselves only; their ports are published here.
    if (isLoopback) each(root, "#others a, a[data-node-link]", (link) => { link.hostname = location.hostname; });
  };

  // Makes `to` equal to `from`. Elements with a key or id stay the same elements.
  const keyOf = (node) => (node.nodeType === Node.ELEMENT_NODE ? node.dataset.key || node.id : "");
  const isAlike = (a, b) => a && a.nodeName === b.nodeName && keyOf(a) === keyOf(b);
  const morph = (to, from) => {
    if (to.nodeType !== Node.ELEMENT_NODE) { if (to.data !== from.data) to.data = from.data; return; }
    if (to.dataset.busy) return;
    for (const { name } of [...to.attributes]) if (!from.hasAttribute(name) && name !== "open" && name !== "class") to.removeAttribute(name);
    for (const { name, value } of [...from.attributes]) if (to.getAttribute(name) !== value && name !== "open") to.setAttribute(name, value);
    const wanted = new Set([...from.childNodes].map(keyOf));
    for (const child of [...to.childNodes]) if (keyOf(child) && !wanted.has(keyOf(child))) child.remove();
    const known = new Map([...to.childNodes].filter(keyOf).map((child) => [keyOf(child), child]));
    let at = to.firstChild;
    for (const want of [...from.childNodes]) {
      const have = keyOf(want) ? known.get(keyOf(want)) : isAlike(at, want) ? at : null;
      if (!have || have.nodeName !== want.nodeName) { to.insertBefore(document.adoptNode(want), at); continue; }
      if (have === at) at = at.nextSibling; else to.insertBefore(have, at);
      morph(have, want);
    }
    while (at) { const next = at.nextSibling; at.remove(); at = next; }
  };

  // What the reader holds stays as it is.
  let isPaused = false;
  const hasSelection = (node) => { const now = getSelection(); return !now.isCollapsed && now.containsNode(node, true); };
  const isTouched = () => isPaused || list.contains(document.activeElement) || hasSelection(list)
    || (matchMedia("(hover: hover)").matches && list.matches(":hover")) || list.getBoundingClientRect().top < 0;
  const mergeRow = (row, fresh) => {
    const before = row.dataset.state;
    morph(row, fresh);
    if (before !== row.dataset.state) row.classList.add("changed");
  };
  // New rows go on top only while nobody reads the list. Until then known rows change in place, and those that no longer fit are faint.
  const mergeList = (fresh, isWanted) => {
    const rows = [...fresh.rows], known = new Map([...list.rows].map((row) => [row.dataset.key, row]));
    const holds = !isWanted && known.size > 0 && isTouched();
    if (!holds) {
      const states = new Map([...known].map(([key, row]) => [key, row.dataset.state]));
      morph(list, fresh);
      for (const row of list.rows) {
        if (states.has(row.dataset.key) && states.get(row.dataset.key) !== row.dataset.state) row.classList.add("changed");
      }
      more.hidden = true;
      return false;
    }
    const wanted = new Map(rows.map((row) => [row.dataset.key, row]));
    const first = rows.findIndex((row) => known.has(row.dataset.key));
    const count = first < 0 ? rows.length : first;
    let isOnPage = false; // rows below the last one that is still listed were only pushed off the page
    for (const row of [...list.rows].reverse()) {
      const now = wanted.get(row.dataset.key);
      if (now) { isOnPage = true; mergeRow(row, now); } else if (isOnPage) row.dataset.gone = "true";
    }
    put(more, count + " new: show");
    more.hidden = count === 0;
    return true;
  };

  const isAtEnd = (box) => box.scrollTop + box.clientHeight >= box.scrollHeight - 8;
  const toEnd = (box) => { box.scrollTop = box.scrollHeight; };
  const merge = (fresh, isWanted) => {
    const isHeld = list && mergeList(fresh.getElementById("jobs"), isWanted);
    const follows = !by("follow") || by("follow").checked;
    each(document, "[data-live]", (region) => {
      const now = fresh.getElementById(region.id);
      const isFrame = !main.contains(region);
      if (!now || region === list || (isHeld && region.id === "below")) return;
      if ((region.id === "alert" && loss) || (!isFrame && (isPaused || hasSelection(region)))) return;
      const ends = [...region.querySelectorAll("[data-end]")].filter((box) => follows && isAtEnd(box)).map((box) => box.id);
      morph(region, now);
      ends.forEach((id) => by(id) && toEnd(by(id)));
    });
    Object.assign(main.dataset, fresh.getElementById("main").dataset);
    document.title = fresh.title;
  };

  // Revisions are epoch.index.n. A node that is behind the one asked before must not turn the page back.
  const isOlder = (rev, than) => {
    const [a, b] = [rev, than].map((one) => String(one || "").split(".").map(Number));
    const at = [0, 1, 2].find((i) => (a[i] || 0) !== (b[i] || 0));
    return at !== undefined && (a[at] || 0) < (b[at] || 0);
  };
  const toLogin = () => location.assign("/login?to=" + encodeURIComponent(location.pathname + location.search));
  const parse = (text) => new DOMParser().parseFromString(text, "text/html");
  // Loads the page again. True: it shows at least the revision `since`.
  const load = async (isWanted, since) => {
    const address = new URL(location.href);
    address.hash = "";
    const answer = await fetch(address, { headers: { accept: "text/html" }, cache: "no-store" });
    if (answer.redirected && new URL(answer.url).pathname === "/login") return toLogin();
    if (!answer.ok) return false;
    const fresh = parse(await answer.text()), now = fresh.getElementById("main");
    if (!now || now.dataset.page !== main.dataset.page) return false;
    if ((!now.dataset.rev && main.dataset.rev) || isOlder(now.dataset.rev, main.dataset.rev) || isOlder(now.dataset.rev, since)) return false;
    localize(fresh);
    merge(fresh, isWanted);
    doNext();
    return true;
  };
  let turn = Promise.resolve();
  const refresh = (isWanted = false, since = "") => {
    turn = turn.then(() => load(isWanted, since)).catch(() => false);
    return turn;
  };

  // News. The page is loaded again when something has changed, and now and then for what changes without news.
  let isStale = false, isBusy = false, seen = "", refreshed = Date.now();
  const isMoving = () => ["cluster", "demo"].includes(main.dataset.page) || main.querySelector("[data-state=running]");
  const work = async () => {
    if (isBusy || !isLive) return;
    isBusy = true;
    while (isStale && !document.hidden) {
      isStale = false;
      const isDone = await refresh();
      refreshed = Date.now();
      if (!isDone) isStale = true;
      await sleep(isDone ? PAUSE_MS : RETRY_MS);
    }
    isBusy = false;
  };
  let loss = "";
  const others = () => [...by("others").querySelectorAll("a")].filter((link) => link.host !== location.host);
  const setLoss = (kind, text) => {
    if (loss === kind) return;
    loss = kind;
    document.body.dataset.old = String(Boolean(kind));
    by("alert").replaceChildren();
    if (!kind) { isStale = true; return; }
    const alert = by("alert").appendChild(document.createElement("p"));
    alert.setAttribute("role", "alert");
    alert.append(text);
    others().forEach((link, i) => alert.append(i ? " · " : " Go on at ", link.cloneNode(true)));
  };
  const onLost = async (at) => {
    put(conn, "reconnecting");
    conn.dataset.on = "false";
    if (loss === "silent") return;
    const since = clock(new Date(at));
    setLoss("silent", "No answer from " + location.host + " since " + since + ". This is how it was then.");
    const answer = await fetch("/api/v1/status", { cache: "no-store" }).catch(() => null);
    if (answer && answer.status === 401) toLogin();
  };
  const onNews = ({ beat, at, lost }) => {
    if (lost) { onLost(lost); return; }
    put(conn, "live");
    conn.dataset.on = "true";
    conn.title = "Last news at " + clock(new Date(at));
    if (beat.quorum) setLoss("", "");
    else setLoss("quorum", "No majority of the voters can be reached since " + clock(new Date(at))
      + ": new jobs wait, reading works, and what is shown may be old.");
    const now = [beat.rev, beat.leader, beat.term].join(" ");
    if (now !== seen || Date.now() - refreshed > (isMoving() ? MOVING_MS : IDLE_MS)) isStale = true;
    seen = now;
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

  // A form stays as it is while its job goes out; the key makes a second try the same job.
  const say = (message, error = "") => {
    put(by("told") || by("note"), message || (by("error") ? "" : error));
    put(by("error"), error);
  };
  const form = by("submit");
  const fields = () => [...form.elements].filter((field) => field.name && field.name !== "act");
  const keep = () => sessionStorage.setItem("form", JSON.stringify(fields().map((field) => [field.name, field.value])));
  // The same example as the server's: Python that sleeps 10 to 60 s and prints a sum.
  const upTo = (most) => crypto.getRandomValues(new Uint16Array(1))[0] % (most + 1);
  const fill = () => {
    form.elements.class.value = "python";
    form.elements.payload.value = "import time\n\ntime.sleep(" + (10 + upTo(50)) + ")\nprint(" + upTo(999) + " + " + upTo(999) + ")\n";
    form.elements.key.value = random();
    keep();
    say("A payload is filled in: look at it, then send it.");
  };
  const send = async () => {
    const body = new URLSearchParams(new FormData(form));
    const buttons = form.querySelectorAll("button");
    buttons.forEach((one) => { one.disabled = true; });
    say("Sending …");
    const slow = setTimeout(() => say("Still no answer. Trying again makes no second job."), SLOW_MS);
    try {
      const answer = await fetch("/submit", { method: "POST", headers: { accept: "application/json" }, body });
      if (answer.redirected || answer.status === 401) { toLogin(); return; }
      const job = await answer.json();
      if (answer.ok || job.is_key_used) form.elements.key.value = random();
      if (!answer.ok) { say("", job.detail); return; }
      for (let i = 0; i < 20 && !(await refresh(true, job.rev)); i += 1) await sleep(100);
      say("Job " + job.id + " is accepted.");
    } catch {
      say("", "No answer came. The job may have been accepted; submitting it again makes no second one.");
    } finally {
      clearTimeout(slow);
      buttons.forEach((one) => { one.disabled = false; });
      keep();
    }
  };
  if (form) {
    // Back, and a reload, give the form as it was. A job to copy, or a refused one, comes from the server.
    const isGiven = new URLSearchParams(location.search).has("copy") || by("error").textContent;
    const kept = isGiven ? [] : JSON.parse(sessionStorage.getItem("form") || "[]");
    for (const [name, value] of kept) if (form.elements[name]) form.elements[name].value = value;
    const options = form.querySelector("details");
    if (kept.some(([name, value]) => value && options.querySelector("[name=" + CSS.escape(name) + "]"))) options.open = true;
    form.addEventListener("input", keep);
    form.addEventListener("submit", (event) => {
      event.preventDefault();
      if (event.submitter && event.submitter.value === "generate") fill(); else send();
    });
  }

  // What cannot be undone is asked once more, as the page behind the button does without a script.
  let asked = null;
  const ask = (target, button) => {
    asked = { action: target.action, button };
    put(by("confirm-title"), (button.getAttribute("aria-label") || button.textContent) + "?");
    put(by("confirm-text"), target.dataset.ask);
    by("confirm").returnValue = "";
    by("confirm").showModal();
  };
  const act = async ({ action, button }) => {
    Object.assign(button, { disabled: true }).dataset.busy = "true";
    say((button.getAttribute("aria-label") || "") + " …");
    const answer = await fetch(action, { method: "POST", headers: { accept: "text/html" }, body: new URLSearchParams() }).catch(() => null);
    const error = answer && !answer.ok && parse(await answer.text()).querySelector(".error");
    say("", answer && answer.ok ? "" : "That did not work: " + (error ? error.textContent : "no answer came."));
    Object.assign(button, { disabled: false }).removeAttribute("data-busy");
    if (!isLive) location.reload();
    await refresh();
  };
  // The demo presses its next button by itself, once.
  const pressed = new Set();
  const doNext = () => {
    const next = main.querySelector("form[data-now]");
    if (!next || pressed.has(next.action)) return;
    pressed.add(next.action);
    act({ action: next.action, button: next.querySelector("button") });
  };
  document.addEventListener("submit", (event) => {
    if (!event.target.dataset.ask) return;
    event.preventDefault();
    ask(event.target, event.submitter);
  });
  by("confirm").addEventListener("close", () => { if (by("confirm").returnValue === "confirm" && asked) act(asked); });

  // Buttons that need a script are shown by it.
  each(document, "[data-script]", (part) => { part.hidden = false; });
  by("pause").addEventListener("click", () => {
    isPaused = !isPaused;
    by("pause").setAttribute("aria-pressed", String(isPaused));
    if (!isPaused) refresh(true);
  });
  if (more) more.addEventListener("click", () => { more.blur(); refresh(true).then(() => scrollTo(0, 0)); });
  if (by("wrap")) by("wrap").addEventListener("change", () => each(document, "pre[data-end]", (box) => { box.dataset.wrap = String(by("wrap").checked); }));
  each(document, "[data-copy]", (button) => button.addEventListener("click", async () => {
    const text = by(button.dataset.copy);
    getSelection().selectAllChildren(text);
    // Without https there is no clipboard: the text is selected, ready to be copied by hand.
    if (navigator.clipboard) await navigator.clipboard.writeText(text.textContent).then(() => put(button, "Copied"), () => {});
  }));
  each(document, "input[data-zone]", (zone) => { zone.value = zone.value || Intl.DateTimeFormat().resolvedOptions().timeZone; });
  each(document, "[data-end]", toEnd);
  localize(document);
  follow();
})();
