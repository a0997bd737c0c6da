// Refresh the dashboard in place.
"use strict";
{
  const INTERVAL = 5000;
  const toggle = document.getElementById("pgb-auto-refresh");
  const refresh = () => pgbrokerRefresh(document.getElementById("pgb-dashboard"));

  async function refreshIfWatched() {
    if (toggle.checked && !document.hidden) await refresh();
  }

  function poll() {
    setTimeout(() => refreshIfWatched().finally(poll), INTERVAL);
  }

  function choose({ name, value }) {
    const url = new URL(location);
    url.searchParams.set(name, value);
    history.replaceState(null, "", url);
    refresh();
  }

  async function showForecast(placeholder) {
    const response = await fetch(location.href, { headers: { "X-Pgbroker-History": "1" }, cache: "no-store" });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    placeholder.replaceWith(page.getElementById(placeholder.id) ?? placeholder);
  }

  // If the request fails, the placeholder refers to the doctor.
  const forecast = document.getElementById("pgb-forecast");
  if (forecast) showForecast(forecast).catch(() => {});

  const range = document.getElementById("pgb-range");
  range?.addEventListener("change", (event) => choose(event.target));
  range?.addEventListener("submit", (event) => {
    event.preventDefault();
    choose(event.submitter);
  });
  toggle.addEventListener("change", refreshIfWatched);
  document.addEventListener("visibilitychange", refreshIfWatched);
  poll();
}
