// The form for a job. It stays as it is while its job goes out; the key makes a second try the same job.
"use strict";
(() => {
  const SLOW_MS = 3000;
  const LOOKS = 20; // until the node that answers shows the new job
  const LOOK_MS = 100;
  const INLINE_FILES = 64;
  const TYPING_MS = 300;
  const EXAMPLES = { list: "a.txt\nb.txt", table: "lr\tseed\n0.1\t1\n0.01\t2", grid: "lr=0.1,0.01\nseed=1..3" };
  const by = (id) => document.getElementById(id);
  const form = document.querySelector('form[action="/submit"]');
  if (!form) return;
  const isEdit = Boolean(form.elements.copy);
  const isRepeated = () => form.elements.repeat?.value in EXAMPLES;
  // 128 random bits; crypto.randomUUID is not there on plain http.
  const random = () => [...crypto.getRandomValues(new Uint8Array(16))].map((b) => b.toString(16).padStart(2, "0")).join("");
  const say = (parts, error = "") => { by("told").replaceChildren(...parts); by("error").textContent = error; };
  // Variables and the addresses of packages may hold passwords, so a draft has null in their place.
  const fields = () => [...new FormData(form)].map(([name, value]) => [name, value && ["env", "packages"].includes(name) ? null : value]);
  // An edited job is no draft of the next new one. Nor is an accepted batch, which would repeat that one too.
  let hasSentBatch = false;
  const keep = () => isEdit || hasSentBatch || sessionStorage.setItem("form", JSON.stringify(fields()));
  // The draft of an accepted job is only for Back and a reload. A new form would carry its files and limits into another job.
  const markAsSent = (isSent) => (isSent ? sessionStorage.setItem("form-sent", "1") : sessionStorage.removeItem("form-sent"));
  // The same example as the server's: Python that sleeps 10 to 60 s and prints a sum.
  const upTo = (most) => crypto.getRandomValues(new Uint16Array(1))[0] % (most + 1);
  const fill = () => {
    form.elements.example.value = "import time\n\ntime.sleep(" + (10 + upTo(50)) + ")\nprint(" + upTo(999) + " + " + upTo(999) + ")\n";
    form.elements.key.value = random();
    markAsSent(false);
    keep();
    say(["The example is generated: review it, then press Send payload."]);
  };
  // Says beside the field that is the cause why no node can run the job.
  const warn = (text) => {
    form.querySelectorAll("[data-warning]").forEach((place) => { place.hidden = true; place.textContent = ""; });
    if (!text) return;
    const isServed = [...by("classes").options].some((option) => option.value === form.elements.class.value.trim());
    const place = by(isServed && (form.elements.requires?.value || form.elements.nodes?.value) ? "requires-warning" : "class-warning");
    Object.assign(place, { hidden: false, textContent: text });
    if (place.closest("details")) place.closest("details").open = true;
  };
  const batchAccepted = ({ page, others }) => {
    const link = Object.assign(document.createElement("a"), { href: page, textContent: "Go to the batch" });
    say(["The batch is accepted. ", link, ".", ...others.map((line) => " " + line)]);
    hasSentBatch = true;
    sessionStorage.removeItem("form");
    if (!others.length) location.assign(page);
  };
  const accepted = async (job, isExample) => {
    if (job.page) { batchAccepted(job); return; }
    if (!isEdit) markAsSent(true);
    const others = job.others || [];
    if (!job.warning && !others.length && !by("main").dataset.page) { keep(); location.assign("/jobs/" + job.id); return; }
    understudy.resume();
    for (let i = 0; i < LOOKS && !(await understudy.refresh(true, job.rev)); i += 1) await new Promise((wake) => setTimeout(wake, LOOK_MS));
    const link = Object.assign(document.createElement("a"), { href: "/jobs/" + job.id, textContent: job.id });
    if (isExample && job.warning) others.unshift(job.warning); else warn(job.warning);
    say(["Job ", link, job.warning ? " is accepted, but waits until a node can run it." : " is accepted.", ...others.map((line) => " " + line)]);
  };
  const base64 = (file) => new Promise((done, fail) => {
    const onerror = () => fail(file.name + " could not be read: choose it again.");
    Object.assign(new FileReader(), { onload: ({ target }) => done(target.result.split("base64,")[1] || ""), onerror }).readAsDataURL(file);
  });
  const chooser = by("f-files");
  let stored = null; // the chosen files by name, once the cluster has them; null if they go with the job itself
  let transfer = null;
  const upload = (file, onProgress) => new Promise((done, fail) => {
    const request = (transfer = Object.assign(new XMLHttpRequest(), { responseType: "json" }));
    request.open("POST", "/api/v1/files");
    request.setRequestHeader("content-type", "application/octet-stream");
    request.upload.onprogress = ({ loaded }) => onProgress(loaded);
    request.onload = () => (request.status < 300 ? done({ file: request.response.file }) : fail(file.name + ": " + (request.response?.detail || request.status) + "."));
    request.onerror = request.onabort = () => fail(file.name + " could not be sent.");
    request.send(file);
  });
  // Large files go out at once, while the rest is typed.
  const store = async (files, bytes) => {
    const room = await fetch("/api/v1/file-room?bytes=" + bytes).catch(() => Promise.reject("The files could not be sent: no answer came."));
    if (!room.ok) throw "The files were refused: " + (await room.json()).detail + ".";
    const entries = [];
    let before = 0;
    for (const file of files) {
      if (![...chooser.files].includes(file)) throw "Other files were chosen: submit the job again.";
      by("sending").textContent = "Sending " + file.name + " …";
      const entry = await upload(file, (loaded) => Object.assign(by("sent"), { hidden: false, max: bytes, value: before + loaded }));
      // A node does this by itself only for files that go with the job.
      if (await file.slice(0, 2).text() === "#!") entry.executable = true;
      entries.push([file.name, entry]);
      before += file.size;
    }
    return Object.fromEntries(entries);
  };
  const endTransfer = (text) => { by("sending").textContent = text; by("sent").hidden = true; };
  const choose = () => {
    const files = [...chooser.files], bytes = files.reduce((sum, file) => sum + file.size, 0);
    transfer?.abort();
    // The script and standard input share the limit with the files.
    const own = (stored = bytes > Number(chooser.dataset.mostBytes) / 2 || files.length > INLINE_FILES ? store(files, bytes) : null);
    const end = (text) => { if (stored === own) endTransfer(text); };
    if (own) own.then(() => end("The files are sent."), end); else end("");
  };
  chooser?.addEventListener("change", choose);
  for (const type of chooser ? ["dragover", "drop"] : []) {
    form.addEventListener(type, (event) => {
      if (!event.dataTransfer.types.includes("Files")) return;
      event.preventDefault();
      if (type === "drop") { chooser.files = event.dataTransfer.files; chooser.closest("details").open = true; choose(); }
    });
  }
  // The form as a browser would send it, and the chosen files. A text says why they cannot be sent.
  const read = async (isExample) => {
    const body = new URLSearchParams(new FormData(form)), files = chooser ? [...chooser.files] : [];
    if (isExample) body.set("act", "send");
    if (isExample || files.length === 0) return body;
    const inline = async () => Object.fromEntries(await Promise.all(files.map(async (file) => [file.name, await base64(file)])));
    const bytes = files.reduce((sum, file) => sum + file.size, 0);
    const fits = bytes <= Number(chooser.dataset.mostBytes) && files.length <= INLINE_FILES;
    // After a failure they are sent once more, or go with the job as older nodes take them.
    const again = () => { if (fits) return inline(); choose(); return stored; };
    // Each job of a batch would get a copy of a small file, so a batch stores those too.
    const sent = !stored && isRepeated() ? store(files, bytes).finally(() => endTransfer("")) : stored;
    try {
      body.set("files", JSON.stringify(await (sent ? sent.catch(again) : inline())));
    } catch (why) {
      return String(why);
    }
    return body;
  };
  let isSending = false;
  const send = async (isExample) => {
    if (isSending) return;
    isSending = true;
    warn("");
    say(["Sending …"]);
    let slow;
    try {
      const body = await read(isExample);
      if (typeof body === "string") { say([], body); return; }
      slow = setTimeout(() => say(["Still no answer. Retrying will not create a duplicate job."]), SLOW_MS);
      const answer = await fetch("/submit", { method: "POST", headers: { accept: "application/json" }, body });
      if (answer.redirected || answer.status === 401) { understudy.toLogin(); return; }
      const job = await answer.json();
      clearTimeout(slow);
      if (answer.ok || job.is_key_used) form.elements.key.value = random();
      if (answer.ok) await accepted(job, isExample); else say([], job.detail);
    } catch {
      say([], "No answer came. The job may have been accepted; submitting it again will not create a duplicate.");
    } finally {
      clearTimeout(slow);
      isSending = false;
      keep();
    }
  };

  // The server makes the preview, with the code that makes the jobs.
  let typing = 0, previewing = null;
  const preview = async () => {
    clearTimeout(typing);
    previewing?.abort();
    const { signal } = (previewing = new AbortController());
    const body = new URLSearchParams(new FormData(form));
    body.set("act", "preview-part");
    try {
      const answer = await fetch("/submit", { method: "POST", body, signal });
      if (!answer.ok || answer.redirected) throw answer;
      const part = new DOMParser().parseFromString(await answer.text(), "text/html").body;
      if (part.innerHTML !== by("preview").innerHTML) by("preview").replaceChildren(...part.childNodes);
    } catch (failure) {
      if (!signal.aborted) by("preview").textContent = failure.status === 413 ? "The form is too large." : "The preview could not be loaded.";
    }
    if (!signal.aborted) by("preview").ariaBusy = "false";
  };
  const previewSoon = () => {
    clearTimeout(typing);
    previewing?.abort();
    if (!isRepeated()) return;
    by("preview").ariaBusy = "true";
    by("f-items").placeholder = EXAMPLES[form.elements.repeat.value];
    if (by("f-items").value.trim()) typing = setTimeout(preview, TYPING_MS); else by("preview").replaceChildren();
  };

  // Back, a reload and More options give the form as it was. A job to edit, or a refused one, comes from the server.
  const isNewVisit = performance.getEntriesByType("navigation")[0]?.type === "navigate";
  if (isNewVisit && sessionStorage.getItem("form-sent")) sessionStorage.removeItem("form");
  const draft = form.hasAttribute("data-given") ? [] : JSON.parse(sessionStorage.getItem("form") || "[]");
  // The short form would submit the placeholders as they are.
  const fitsDraft = form.elements.repeat || !(Object.fromEntries(draft).repeat in EXAMPLES);
  for (const [name, value] of fitsDraft ? draft : []) {
    const field = form.elements[name];
    if (!field) continue;
    if (value === null) say(["Variables and packages are not remembered: enter them again."]);
    else if (field.type === "checkbox") field.checked = true;
    else field.value = value;
    if (value !== "" && field.closest?.("details")) field.closest("details").open = true;
  }
  form.addEventListener("input", () => { hasSentBatch = false; if (!isEdit) markAsSent(false); keep(); });
  form.querySelector('a[href="/jobs/new"]')?.addEventListener("click", () => { markAsSent(false); keep(); });
  const choices = [...form.querySelectorAll("#class-choices button")];
  const markChoice = () => choices.forEach((button) => { button.ariaPressed = String(button.value === form.elements.class.value.trim()); });
  choices.forEach((button) => button.addEventListener("click", () => {
    form.elements.class.value = button.value;
    form.elements.class.dispatchEvent(new Event("input", { bubbles: true }));
  }));
  form.addEventListener("input", markChoice);
  markChoice();
  // The overview of a new cluster has the form in another place. The address keeps it there when jobs arrive.
  const keepPlace = () => { if (form.closest("#first")) history.replaceState(null, "", "/?view=first"); };
  ["input", "submit"].forEach((kind) => form.addEventListener(kind, keepPlace));
  form.addEventListener("input", previewSoon);
  previewSoon();
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const act = event.submitter?.value;
    if (act === "generate") fill();
    else if (act === "preview") preview().then(() => by("preview").scrollIntoView({ block: "nearest" }));
    else send(act === "send");
  });

  // Without a script the sheet is opened by its address. As a modal dialog it keeps the focus, and Escape closes it.
  const sheet = form.closest("dialog");
  if (!sheet) return;
  const open = () => {
    if (sessionStorage.getItem("form-sent")) { form.reset(); markChoice(); choose(); warn(""); say([]); }
    sheet.showModal();
    form.elements.class.focus();
  };
  sheet.dataset.modal = "true";
  document.querySelectorAll('a[href="#new"]').forEach((link) => link.addEventListener("click", (event) => { event.preventDefault(); open(); }));
  sheet.querySelector('a[href="#main"]').addEventListener("click", (event) => { event.preventDefault(); sheet.close(); });
  sheet.addEventListener("close", () => { if (location.hash === "#new") history.replaceState(null, "", location.pathname + location.search); });
  if (location.hash === "#new") open();
})();
