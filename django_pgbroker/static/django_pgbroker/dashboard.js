// Refresh the dashboard in place. Existing elements are updated, so focus and scroll positions are kept.
"use strict";
{
  const INTERVAL = 5000;
  const TIMEOUT = 30000;
  const dashboard = document.getElementById("pgb-dashboard");
  const toggle = document.getElementById("pgb-auto-refresh");
  const failure = document.getElementById("pgb-refresh-failed");
  let latestRequest = 0;

  const keyOf = (node) => `${node.nodeName} ${node.id} ${node.dataset?.key}`;

  function update(node, fresh) {
    if (node.isEqualNode(fresh)) return;
    if (node.nodeType !== Node.ELEMENT_NODE) {
      node.nodeValue = fresh.nodeValue;
      return;
    }
    for (const name of new Set([...node.getAttributeNames(), ...fresh.getAttributeNames()])) {
      const value = fresh.getAttribute(name);
      if (value === null) node.removeAttribute(name);
      else if (value !== node.getAttribute(name)) node.setAttribute(name, value);
    }
    // Moving an element would take its focus, so children are only inserted and removed.
    const remaining = [...node.childNodes];
    for (const child of [...fresh.childNodes]) {
      const index = remaining.findIndex((each) => keyOf(each) === keyOf(child));
      if (index < 0 || (index > 0 && child.nodeType !== Node.ELEMENT_NODE)) {
        node.insertBefore(child, remaining[0] ?? null);
      } else {
        remaining.splice(0, index).forEach((each) => each.remove());
        update(remaining.shift(), child);
      }
    }
    remaining.forEach((each) => each.remove());
  }

  async function refresh() {
    const request = ++latestRequest;
    const html = await fetch(location.href, {
      headers: { "X-Pgbroker-Refresh": "1" },
      redirect: "manual",
      signal: AbortSignal.timeout(TIMEOUT),
    })
      .then((response) => (response.ok ? response.text() : ""))
      .catch(() => "");
    if (request !== latestRequest) return;
    const fresh = new DOMParser().parseFromString(html, "text/html").getElementById(dashboard.id);
    failure.hidden = Boolean(fresh);
    if (fresh) update(dashboard, fresh);
  }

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
