// Refresh an element from the page's URL. Existing elements are updated, so focus and scroll positions are kept.
"use strict";
{
  const TIMEOUT = 30000;
  let latestRequest = 0;

  const keyOf = (node) => `${node.nodeName} ${node.id} ${node.dataset?.key}`;

  function update(node, fresh) {
    if (node.isEqualNode(fresh)) return;
    if (node.nodeType !== Node.ELEMENT_NODE) {
      node.nodeValue = fresh.nodeValue;
      return;
    }
    for (const name of new Set([...node.getAttributeNames(), ...fresh.getAttributeNames()])) {
      if (name === "open") continue; // The user opened a <details> element.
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

  window.pgbrokerRefresh = async (element) => {
    const request = ++latestRequest;
    const html = await fetch(location.href, {
      headers: { "X-Pgbroker-Refresh": "1" },
      signal: AbortSignal.timeout(TIMEOUT),
    })
      .then((response) => (response.ok ? response.text() : ""))
      .catch(() => "");
    if (request !== latestRequest) return;
    const fresh = new DOMParser().parseFromString(html, "text/html").getElementById(element.id);
    document.getElementById("pgb-refresh-failed").hidden = Boolean(fresh);
    if (fresh) update(element, fresh);
  };
}
