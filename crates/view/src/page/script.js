'use strict';
(() => {
  // Milliseconds: between two polls, at most after failures, and until the page is marked as stale.
  const POLL_INTERVAL = 3000, BACKOFF_MAX = 15000, STALE_AFTER = 10000;
  // A selected command stays as it is for this long, so that it can be copied.
  const SELECTED = 30000;
  const main = document.querySelector('main'), lost = document.getElementById('lost');
  const now = document.getElementById('now');
  // `visibleSince`: since when this page has been in the foreground. One in the background does not poll.
  let etag = '', answered = Date.now(), visibleSince = answered, selected = 0, failures = 0, next = 0, ended = false;

  const setMessage = text => { lost.textContent = text; lost.hidden = !text; };

  const addCopyButtons = () => {
    if (!navigator.clipboard) return;
    for (const pre of main.querySelectorAll('.command pre')) {
      const button = document.createElement('button');
      button.textContent = 'Copy';
      button.onclick = async () => {
        await navigator.clipboard.writeText(pre.textContent);
        button.textContent = 'Copied';
        setTimeout(() => { button.textContent = 'Copy'; }, 1500);
      };
      pre.after(button);
    }
  };

  const show = text => {
    const open = [...main.querySelectorAll('details')].map(one => one.open);
    main.innerHTML = text;
    main.querySelectorAll('details').forEach((one, nth) => { one.open = open[nth] || false; });
    addCopyButtons();
  };

  // False once the session has ended.
  const poll = async () => {
    if (!document.getSelection().isCollapsed && Date.now() - selected < SELECTED) {
      answered = Date.now();
      return true;
    }
    const headers = { 'Mesh-Part': 'main' };
    if (etag) headers['If-None-Match'] = etag;
    const response = await fetch(location.href, { headers, cache: 'no-store', signal: AbortSignal.timeout(8000) });
    if (response.status === 401 || response.status === 403) return false;
    if (response.status === 200) {
      show(await response.text());
      etag = response.headers.get('ETag') || '';
    } else if (response.status !== 304) {
      throw new Error(response.status);
    }
    now.textContent = response.headers.get('Mesh-Now') || now.textContent;
    answered = Date.now();
    return true;
  };

  const warn = () => {
    const old = Date.now() - answered, silent = Math.min(old, Date.now() - visibleSince);
    if (old < STALE_AFTER) setMessage('');
    else if (silent < STALE_AFTER) setMessage('This page is out of date. Refreshing …');
    else setMessage(`This coordinator has not answered for ${Math.round(silent / 1000)} s. This page is out of date. \`meshctl ui\` prints a link to one that answers.`);
  };
  const watch = setInterval(warn, 1000);

  const loop = async () => {
    next = 0;
    if (!document.hidden) {
      try {
        if (!await poll()) {
          clearInterval(watch);
          ended = true;
          setMessage('You are signed out, and this page is out of date. `meshctl ui` prints a new link.');
          return;
        }
        failures = 0;
      } catch {
        failures += 1;
      }
    }
    next = setTimeout(loop, Math.min(POLL_INTERVAL * (failures + 1), BACKOFF_MAX));
  };

  document.addEventListener('selectionchange', () => { selected = Date.now(); });
  // A phone that is unlocked shows the page as it was hours ago, until it has polled.
  document.addEventListener('visibilitychange', () => {
    if (document.hidden || ended) return;
    visibleSince = Date.now();
    warn();
    // Without a timer a request is in flight.
    if (next) {
      clearTimeout(next);
      loop();
    }
  });
  addCopyButtons();
  next = setTimeout(loop, POLL_INTERVAL);
})();
