// Adds new lines to the page as text, never as markup. The log may be of a later start of the container when a cut
// connection comes back: then its numbers begin anew.
"use strict";
(() => {
  const list = document.getElementById("log");
  const conn = document.getElementById("conn");
  const most = 5000;
  let last = Number(list.dataset.last);
  let incarnation = list.dataset.incarnation;

  const atEnd = () => window.innerHeight + window.scrollY >= document.body.scrollHeight - 40;

  // A line that arrives late stands where it happened. These times sort as texts. A client's lines come before those that nodes have
  // about its job in the same millisecond.
  function lineBefore(record, isOfClient) {
    const timeOf = (line) => line.firstElementChild.textContent;
    let before = list.lastElementChild;
    while (before && timeOf(before) > record.time) before = before.previousElementSibling;
    for (let other = before; isOfClient && other && timeOf(other) === record.time; other = other.previousElementSibling) {
      if (!other.textContent.includes(record.job)) continue;
      if ("client" in other.dataset || other.textContent.includes(": Created payload")) break;
      before = other.previousElementSibling;
    }
    return before;
  }

  function add(record) {
    const stay = atEnd();
    const line = document.createElement("li");
    // The log store has its own numbers (n), and so has a container (seq).
    const number = record.n ?? record.seq;
    line.dataset.seq = number;
    line.dataset.level = record.level;
    if (record.n === undefined) {
      line.textContent = `${record.seq} ${record.time} ${record.level} ${record.node} ${record.message}`;
      list.append(line);
    } else {
      const time = document.createElement("time");
      time.textContent = record.time;
      line.append(time, ` <Log ${record.n}, Container ${record.container ?? "-"}: ${record.message}>`);
      if (record.event === "forwarded" || record.message.startsWith("Created payload")) line.dataset.client = "";
      const before = lineBefore(record, "client" in line.dataset);
      if (before) before.after(line); else list.prepend(line);
    }
    while (list.children.length > most) list.firstElementChild.remove();
    last = number;
    if (stay) window.scrollTo(0, document.body.scrollHeight);
  }

  // True when the lines belong to the start of the container that this page shows.
  function head(bounds) {
    if (bounds.incarnation === incarnation) return true;
    incarnation = bounds.incarnation;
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
    const answer = await fetch(`/logging?follow=1&format=jsonl&after=${last}`, { cache: "no-store", signal });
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
      for (const line of lines) {
        const record = JSON.parse(line);
        if (begun) add(record);
        else if (head(record)) begun = true;
        else return reader.cancel();
      }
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
