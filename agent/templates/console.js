// Replaces the page's content with a fresh rendering, except while it is hidden or text in it is selected.
"use strict";

const INTERVAL_MS = 5000;
const TIMEOUT_MS = 15000;

// Returns why the page was not updated, if it was not.
async function refresh() {
  // Not location.href: that may hold credentials, which fetch refuses.
  const response = await fetch(location.origin + location.pathname + location.search, { redirect: "manual", signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (response.type === "opaqueredirect") return "The session has ended. Reload the page to sign in again.";
  const fresh = new DOMParser().parseFromString(await response.text(), "text/html").getElementById("live");
  if (!response.ok || !fresh) throw new Error(`status ${response.status}`);
  const shown = document.getElementById("live");
  const selection = getSelection();
  const isSelected = !selection.isCollapsed && shown.contains(selection.anchorNode);
  if (isSelected) return "Updates are paused while text is selected.";
  const scrolled = [...shown.querySelectorAll("section")].map((section) => section.scrollLeft);
  shown.replaceWith(fresh);
  fresh.querySelectorAll("section").forEach((section, at) => (section.scrollLeft = scrolled[at] ?? 0));
  return "";
}

async function loop() {
  if (!document.hidden) {
    const banner = document.getElementById("stale");
    banner.textContent = await refresh().catch(() => "The agent does not answer. This page is out of date.");
    banner.hidden = !banner.textContent;
  }
  setTimeout(loop, INTERVAL_MS);
}

setTimeout(loop, INTERVAL_MS);
