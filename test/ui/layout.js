// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Finds layout faults in a page, and makes the names in a page as long as they are in production.

/** Maps the short names of the test cluster to long ones. */
const longNames = new Map([
  ...['n1', 'n2', 'n3'].map((id) => [id, `deucalion-${id}.monitoring.prod-eu-central-1.example.com`]),
  ['app', 'serviceMonitor/monitoring/kube-prometheus-stack-kube-controller-manager/0'],
  ['app_requests_total', 'apiserver_admission_webhook_admission_duration_seconds_rejected_requests_total'],
  ['code:app_requests:rate1m', 'cluster_namespace_workload_code:apiserver_admission_webhook_requests:rate1m'],
  ['AppRunning', 'KubePersistentVolumeInodesFillingUpInProductionNamespace'],
  ['zone', 'topology_kubernetes_io_availability_zone'],
  ['north', 'sha256_9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08'],
  ['127.0.0.1', 'ip-10-128-204-117.eu-central-1.compute.internal'],
]);

/** Returns a function that replaces each whole name in a text. */
function replacer(names) {
  const alternatives = [...names.keys()].map((name) => name.replaceAll('.', '\\.')).join('|');
  const pattern = new RegExp(`(?<![\\w\\\\-])(${alternatives})(?![\\w-])`, 'g');
  return (text) => text.replace(pattern, (name) => names.get(name));
}
export const lengthen = replacer(longNames);
const shorten = (text) => text?.replaceAll(lengthen('app_requests_total'), 'app_requests_total');

/**
 * Replaces the names in all API responses of a page with long ones. edit may first change the data
 * of a response, given its path below /api/v1. Returns a function that reports whether all
 * requests have been answered.
 */
export async function useLongNames(page, edit) {
  let pending = 0;
  await page.route('**/api/v1/**', async (route) => {
    pending++;
    const request = route.request();
    const response = await route.fetch({ url: shorten(request.url()), postData: shorten(request.postData()) });
    const json = await response.json();
    edit(new URL(response.url()).pathname.split('/api/v1')[1], json.data);
    const { date, 'x-deucalion-node': node } = response.headers();
    const headers = { date, 'x-deucalion-node': lengthen(node) };
    await route.fulfill({ status: response.status(), headers, contentType: 'application/json', body: lengthen(JSON.stringify(json)) });
    pending--;
  });
  return () => pending === 0;
}

/** Returns a description of each clipped text, overlap and needlessly broken word in a page. */
export async function layoutFaults(page) {
  return page.evaluate(findFaults);
}

/** Runs in the browser, so it cannot use anything else in this file. */
async function findFaults() {
  // The browser does not lay out rows that are off the screen.
  const sheet = new CSSStyleSheet();
  sheet.replaceSync('* { content-visibility: visible !important }');
  document.adoptedStyleSheets = [...document.adoptedStyleSheets, sheet];
  // Graphs adapt to a new width in the next frame.
  await new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)));

  const tolerance = 1.5; // In pixels.
  // A name that is longer than the screen must wrap somewhere, but not in a narrower column than this.
  const wideColumn = 200;
  const faults = new Set();
  const quote = (text) => JSON.stringify(text.trim().slice(0, 50));
  const rectsOf = (node, from = 0, to = node.length) => {
    const range = new Range();
    range.setStart(node, from);
    range.setEnd(node, to);
    return [...range.getClientRects()].filter((r) => r.width > 0);
  };

  /** Returns the visible part of a line of text. Scrolling and an ellipsis hide text on purpose. */
  function checkClipping(node, line) {
    let { left, right, top, bottom } = line;
    const margin = line.height / 5; // Glyphs do not fill their line.
    [top, bottom] = [top + margin, bottom - margin];
    for (let e = node.parentElement; e !== document.documentElement; e = e.parentElement) {
      const style = getComputedStyle(e);
      // A menu may extend beyond the card that it belongs to.
      const isFrame = e === document.body || (root.contains(e) && e.matches('.card, .notice, .panel'));
      if (style.overflowX === 'visible' && !isFrame) continue;
      const box = e.getBoundingClientRect();
      if (e === document.body) box.height = document.documentElement.scrollHeight; // A menu can lengthen the page.
      const hidden = Math.max(box.left - left, right - box.right, box.top - top, bottom - box.bottom);
      const onPurpose = /auto|scroll/.test(style.overflowX) || style.textOverflow === 'ellipsis';
      if (hidden > tolerance && !onPurpose) faults.add(`${quote(node.data)} is clipped by ${e.localName}.${e.className}`);
      [left, right, top, bottom] = [Math.max(left, box.left), Math.min(right, box.right), Math.max(top, box.top), Math.min(bottom, box.bottom)];
      if (right <= left || bottom <= top) return null;
    }
    return { node, left, right, top, bottom };
  }

  function checkWords(node) {
    let column = node.parentElement;
    while (getComputedStyle(column).display === 'inline') column = column.parentElement;
    if (column.clientWidth >= wideColumn) return;
    for (const word of node.data.matchAll(/[^\s-]+/g)) {
      const lines = new Set(rectsOf(node, word.index, word.index + word[0].length).map((r) => Math.round(r.top)));
      if (lines.size > 1) {
        faults.add(`${quote(word[0])} wraps inside the word, in a column of ${column.clientWidth} pixels`);
      }
    }
  }

  // An open dialog or menu covers the page on purpose.
  const root = document.querySelector('dialog[open], .menu > .panel') ?? document.body;
  const walker = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
  const lines = [];
  for (let node = walker.nextNode(); node; node = walker.nextNode()) {
    const parent = node.parentElement;
    if (!node.data.trim() || parent.closest('.sr, .skip, .cm-announced, svg') || !parent.checkVisibility({ opacityProperty: true })) continue;
    const rects = rectsOf(node);
    if (rects.length > 1) checkWords(node);
    lines.push(...rects.flatMap((r) => checkClipping(node, r) ?? []));
  }
  lines.sort((a, b) => a.top - b.top);
  lines.forEach((a, i) => {
    for (let k = i + 1; k < lines.length && lines[k].top < a.bottom - tolerance; k++) {
      const b = lines[k];
      const shared = Math.min(a.right, b.right) - Math.max(a.left, b.left);
      if (a.node !== b.node && shared > tolerance) faults.add(`${quote(a.node.data)} overlaps ${quote(b.node.data)}`);
    }
  });
  const excess = document.documentElement.scrollWidth - innerWidth;
  if (excess > 0) faults.add(`the page is ${excess} pixels too wide`);
  return [...faults];
}
