// Keeps the keyboard's place when the focused control goes, as a row's Delete does with its row.

/** @param {HTMLElement} element */
function isUsable(element) {
  return element.isConnected && !element.matches(":disabled");
}

/**
 * Moves a lost focus to the nearest card, dialog or page that contained it. After a dialog, that is
 * the place of the control that opened the dialog.
 * @param {HTMLElement} main the page
 * @returns {() => void} ends this
 */
export function keepFocus(main) {
  /** @type {Record<"anywhere" | "inPage", HTMLElement[]>} the last focus, and its ancestors */
  const last = { anywhere: [], inPage: [main] };
  const remember = (/** @type {Event} */ event) => {
    last.anywhere = event.composedPath().filter((one) => one instanceof HTMLElement);
    if (last.anywhere.includes(main)) last.inPage = last.anywhere;
  };
  const observer = new MutationObserver(() => {
    const [focused] = last.anywhere;
    if (!focused || isUsable(focused)) return;
    const path = document.querySelector("dialog[open]") ? last.anywhere : last.inPage;
    const heir = path.find(
      (one, depth) => isUsable(one) && (depth === 0 || one.matches(".card, dialog, main")),
    );
    if (heir && heir.tabIndex < 0) heir.tabIndex = -1;
    heir?.focus({ preventScroll: true });
  });
  const changes = { childList: true, subtree: true, attributeFilter: ["disabled"] };
  observer.observe(document.body, changes);
  document.addEventListener("focusin", remember);
  return () => {
    observer.disconnect();
    document.removeEventListener("focusin", remember);
  };
}
