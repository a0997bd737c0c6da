// Refresh the page of a live job. When its state changes, the buttons change too, so the whole page is loaded again.
"use strict";
{
  const job = document.getElementById("pgb-job");
  let isSubmitting = false;

  async function refresh() {
    if (document.hidden) return;
    const state = job.dataset.state;
    await pgbrokerRefresh(job);
    if (job.dataset.state !== state && !isSubmitting) location.reload();
  }

  function poll() {
    const seconds = job.dataset.refreshSeconds;
    if (seconds) setTimeout(() => refresh().finally(poll), seconds * 1000);
  }

  addEventListener("submit", () => (isSubmitting = true));
  addEventListener("pageshow", () => (isSubmitting = false));
  poll();
}
