// The element behind {% job_progress %}. Each tag includes this file, so it can run more than once.
"use strict";

if (!customElements.get("pgbroker-progress")) {
  const POLL_MS = 1000;
  const MAX_POLL_MS = 15000;
  const TIMEOUT_MS = 30000;

  // The page's own scripts must have a chance to add their listeners first.
  const pageLoaded = new Promise((resolve) => {
    if (document.readyState === "complete") resolve();
    else window.addEventListener("load", resolve);
  });

  class JobProgress extends HTMLElement {
    #timer = null;
    #isPolling = false;
    #isDone = false;
    #delay = POLL_MS;

    connectedCallback() {
      this.#schedule(0);
    }

    #schedule(delay) {
      clearTimeout(this.#timer);
      if (!this.#isDone) this.#timer = setTimeout(() => this.#poll(), delay);
    }

    async #poll() {
      if (!this.isConnected || this.#isPolling) return;
      this.#isPolling = true;
      try {
        const response = await fetch(this.dataset.url, { signal: AbortSignal.timeout(TIMEOUT_MS) });
        if (response.status === 404 || response.status === 410) {
          this.#isDone = true;
          this.#show({ state: "stale" });
        } else if (response.ok) {
          this.#update(await response.json());
        } else {
          throw new Error(response.statusText);
        }
      } catch {
        this.#say("offline");
        this.#delay = Math.min(this.#delay * 2, MAX_POLL_MS);
      }
      this.#isPolling = false;
      this.#schedule(document.hidden ? MAX_POLL_MS / 3 : this.#delay);
    }

    #update(status) {
      this.#isDone = status.is_finished;
      this.#delay = POLL_MS;
      this.#show(status);
      if (!this.#isDone) return;
      const event = new CustomEvent("pgbroker:finished", { bubbles: true, detail: status });
      pageLoaded.then(() => this.dispatchEvent(event));
    }

    #show({ state, progress }) {
      const bar = this.querySelector("progress");
      const percent = state === "completed" ? 100 : progress?.percent ?? null;
      if (percent !== null) bar.value = percent;
      else if (this.#isDone) bar.value ||= 0; // Without a value, the bar keeps moving.
      else bar.removeAttribute("value");
      const details = [percent === null ? "" : `${Math.floor(percent)}%`, progress?.stage];
      this.querySelector("[data-detail]").textContent = this.#isDone ? "" : details.filter(Boolean).join(" ");
      this.dataset.state = state;
      this.#say(state);
    }

    // Screen readers announce every change of the status, so write it only when it differs.
    #say(key) {
      const status = this.querySelector("[role=status]");
      const text = this.querySelector("template").content.querySelector(`[data-text="${key}"]`).textContent;
      if (status.textContent !== text) status.textContent = text;
    }
  }

  customElements.define("pgbroker-progress", JobProgress);
}
