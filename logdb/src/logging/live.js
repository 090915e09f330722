// Adds new rows to the page. The server has filtered and escaped them, as it has those that the page began with. The log may be of
// a later start of the container when a cut connection comes back: then its numbers begin anew.
"use strict";
(() => {
  const list = document.getElementById("log");
  const conn = document.getElementById("conn");
  const form = document.getElementById("filter");
  const MOST_ROWS = 10000;
  const FILTERS = ["q", "node", "level", "job"];

  // Only the fields that are set go into the address.
  function filterOf(fields) {
    const query = new URLSearchParams();
    for (const name of FILTERS) if (fields.get(name)) query.set(name, fields.get(name));
    return query;
  }

  function applyFilter(event) {
    event.preventDefault();
    const query = filterOf(new FormData(form)).toString();
    location.assign(query ? `/logging?${query}` : "/logging");
  }

  // The names of containers are known only among themselves, and their ports are published on the reader's machine. A port that
  // comes a second time is that of another machine.
  function correctHosts() {
    const isLoopback = (host) => host === "localhost" || host === "[::1]" || host.startsWith("127.");
    const hosts = new Map([[location.port, location.hostname]]);
    for (const link of document.querySelectorAll("header a")) {
      if (!hosts.has(link.port)) hosts.set(link.port, link.hostname);
      const isPublished = isLoopback(location.hostname) && hosts.get(link.port) === link.hostname;
      if (isPublished || isLoopback(link.hostname)) link.hostname = location.hostname;
    }
  }

  form.addEventListener("submit", applyFilter);
  for (const select of form.querySelectorAll("select")) select.addEventListener("change", applyFilter);
  // After "back", a browser shows the fields as they were left, beside the lines of the address.
  window.addEventListener("pageshow", (event) => { if (event.persisted) form.reset(); });
  correctHosts();
  if (!list) return;

  let last = Number(list.dataset.last);
  let incarnation = list.dataset.incarnation;

  const atEnd = () => window.innerHeight + window.scrollY >= document.body.scrollHeight - 40;
  // These times sort as texts.
  const timeOf = (row) => row.querySelector("time").textContent;

  // In the log store, a line that arrives late stands where it happened. A new leader comes first in its millisecond, and a client's
  // lines come before those that nodes have about its job.
  function rowBefore(row) {
    const time = timeOf(row);
    const isLater = (other) => timeOf(other) > time || (timeOf(other) === time && row.matches(".leader"));
    let before = list.lastElementChild;
    while (before && isLater(before)) before = before.previousElementSibling;
    if (!("client" in row.dataset)) return before;
    for (let other = before; other && timeOf(other) === time; other = other.previousElementSibling) {
      if (other.dataset.job !== row.dataset.job) continue;
      if ("client" in other.dataset) break;
      before = other.previousElementSibling;
    }
    return before;
  }

  function add(html) {
    const stay = atEnd();
    const template = document.createElement("template");
    template.innerHTML = html;
    for (const row of [...template.content.children]) {
      if (row.id && document.getElementById(row.id)) continue;
      const before = list.dataset.order === "time" ? rowBefore(row) : list.lastElementChild;
      if (before) before.after(row); else list.prepend(row);
      if (!row.dataset.seq) continue;
      last = Number(row.dataset.seq);
      document.getElementById("empty")?.remove();
    }
    while (list.children.length > MOST_ROWS) list.firstElementChild.remove();
    if (stay) window.scrollTo(0, document.body.scrollHeight);
  }

  // True when the lines belong to the start of the container that this page shows.
  function isSameRun(head) {
    if (head.incarnation === incarnation) return true;
    incarnation = head.incarnation;
    last = 0;
    return false;
  }

  // A browser opens six connections to a host, over all tabs. A hidden page gives its own back.
  let connection = new AbortController();
  document.addEventListener("visibilitychange", () => { if (document.hidden) connection.abort(); });
  async function untilVisible() {
    while (document.hidden) await new Promise((wake) => document.addEventListener("visibilitychange", wake, { once: true }));
  }

  async function follow() {
    connection = new AbortController();
    const { signal } = connection;
    const filter = filterOf(new URLSearchParams(location.search));
    const answer = await fetch(`/logging?follow=1&format=rows&after=${last}&${filter}`, { cache: "no-store", signal });
    if (!answer.ok) throw new Error(`HTTP ${answer.status}`);
    conn.textContent = "live";
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    let begun = false;
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      const lines = (rest + value).split("\n");
      rest = lines.pop();
      if (!begun && lines.length > 0) {
        if (!isSameRun(JSON.parse(lines.shift()))) return reader.cancel();
        begun = true;
      }
      if (lines.length > 0) add(lines.join(""));
    }
  }

  async function forever() {
    window.scrollTo(0, document.body.scrollHeight);
    for (;;) {
      await untilVisible();
      try {
        await follow();
      } catch (error) {
        if (!connection.signal.aborted) console.warn("log: the connection ended:", error.message);
      }
      conn.textContent = "reconnecting";
      if (!document.hidden) await new Promise((wake) => setTimeout(wake, 1000));
    }
  }

  forever();
})();
