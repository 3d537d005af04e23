// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Runs Chromium with little CPU time. A new window costs several times as much as loading a page of
// the UI, so the tests share one window.
import { chromium } from 'playwright-core';

const disabledFeatures = [
  // Each window would load its address bar as a web page, and start a spare process.
  'WebUIOmniboxPopup', 'WebUIOmniboxAimPopup', 'SpareRendererForSitePerProcess',
  // Each navigation would set up a new frame.
  'RenderDocument', 'ProactivelySwapBrowsingInstance',
  // This list replaces Playwright's, so it repeats the features that disturb tests or go online.
  'AimEnabled', 'AvoidUnnecessaryBeforeUnloadCheckSync', 'DestroyProfileOnBrowserClose', 'HttpsFirstBalancedModeAutoEnable',
  'HttpsUpgrades', 'LensOverlay', 'MediaRouter', 'NetworkTimeServiceQuerying', 'OptimizationHints', 'PaintHolding', 'PreconnectToSearch',
];

const defaults = { viewport: { width: 1280, height: 800 }, colorScheme: 'light' };

export class Browser {
  /** Script errors, Content-Security-Policy violations and requests to other hosts. */
  errors = [];
  #chromium;
  #shared;

  static async launch() {
    const b = new Browser();
    b.#chromium = await chromium.launch({
      executablePath: process.env.CHROMIUM || '/usr/bin/chromium',
      args: [
        '--no-sandbox', '--disable-gpu', '--in-process-gpu', '--disable-background-networking', '--disable-component-update',
        '--host-resolver-rules=MAP * ~NOTFOUND , EXCLUDE 127.0.0.1', `--disable-features=${disabledFeatures}`,
      ],
    });
    b.#shared = await b.newPage();
    return b;
  }

  /** Returns a blank page with its own cache, clock and credentials. options are Playwright's. */
  async newPage(options = {}) {
    // Without a GPU, animations take much CPU time.
    const context = await this.#chromium.newContext({ ...defaults, reducedMotion: 'reduce', acceptDownloads: true, ...options });
    const page = await context.newPage();
    page.setDefaultTimeout(60_000);
    page.on('pageerror', (e) => this.errors.push(`${page.url()}: ${e.stack}`));
    page.on('console', (m) => /Content.Security.Policy/i.test(m.text()) && this.errors.push(`${page.url()}: ${m.text()}`));
    page.on('request', (r) => {
      const url = new URL(r.url());
      if (/^http/.test(url.protocol) && url.hostname !== '127.0.0.1') this.errors.push(`${page.url()} requested ${url}`);
    });
    return page;
  }

  /** Returns the shared page, which is blank and has no routes or saved settings. */
  async sharedPage(options = {}) {
    const { viewport, colorScheme } = { ...defaults, ...options };
    await this.release(this.#shared); // A test that has failed did not release it.
    await this.#shared.setViewportSize(viewport);
    await this.#shared.emulateMedia({ colorScheme });
    return this.#shared;
  }

  /** Resets the shared page, or closes another page. */
  async release(page) {
    // Pages poll, so a route handler may be running, and would throw without its page.
    await page.unrouteAll({ behavior: 'ignoreErrors' });
    if (page !== this.#shared) return page.context().close();
    if (page.url() === 'about:blank') return;
    if (page.url().startsWith('http')) await page.evaluate(() => localStorage.clear());
    await page.goto('about:blank');
  }

  close() {
    return this.#chromium.close();
  }
}
