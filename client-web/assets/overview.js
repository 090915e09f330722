// The start page. The first job gives the form another place; it stays the same element, with its text and its focus.
"use strict";
(() => {
  const form = document.getElementById("submit");
  if (!form) return;
  let focused = null;
  document.addEventListener("understudy:fresh", () => { focused = form.contains(document.activeElement) ? document.activeElement : null; });
  document.addEventListener("understudy:merged", () => {
    if (form.isConnected) return;
    document.getElementById("submit").replaceWith(form);
    if (focused) focused.focus({ preventScroll: true });
  });
})();
