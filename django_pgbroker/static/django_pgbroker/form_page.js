// A form page answers a POST, so going back to it would ask to resubmit. Put the page before it in the history instead.
"use strict";
{
  const back = document.querySelector(".pgb-answer a[href]");
  const form = back?.closest("form");

  function leave() {
    form.setAttribute("action", form.getAttribute("action") || location.href);
    history.replaceState(null, "", back.href);
  }

  form?.addEventListener("submit", leave);
  back?.addEventListener("click", leave);
}
