// A form page answers a POST, so going back to it would ask to resubmit. Put the page before it in the history instead.
"use strict";
addEventListener("submit", (event) => {
  const back = document.querySelector(".pgb-answer a[href]");
  if (!back || !event.target.contains(back)) return;
  event.target.setAttribute("action", event.target.getAttribute("action") || location.href);
  history.replaceState(null, "", back.href);
});
