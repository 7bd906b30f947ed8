// Hands a file that the page has made to the browser, which saves it.

/** Long enough for the browser to begin to read it. */
const KEPT_MS = 60_000;

/**
 * @param {string} name
 * @param {Blob} file
 */
export function saveFile(name, file) {
  const href = URL.createObjectURL(file);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), KEPT_MS);
}
