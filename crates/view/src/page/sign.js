'use strict';
// This browser's approval key: Ed25519, not extractable, kept in IndexedDB for one mesh and one owner.
(async () => {
  const byId = id => document.getElementById(id);
  const state = byId('state'), form = byId('confirm'), { mesh, owner } = state.dataset, slot = `${mesh}/${owner}`;
  const setMessage = text => { state.textContent = text; };
  const hex = bytes => [...new Uint8Array(bytes)].map(byte => byte.toString(16).padStart(2, '0')).join('');
  const fail = error => setMessage(`This browser cannot keep or use an Ed25519 key (${error.name}). Use meshctl run approve.`);

  const stored = (mode, use) => new Promise((done, failed) => {
    const opening = indexedDB.open('mesh', 1);
    opening.onupgradeneeded = () => opening.result.createObjectStore('keys');
    opening.onerror = () => failed(opening.error);
    opening.onsuccess = () => {
      const transaction = opening.result.transaction('keys', mode, { durability: 'strict' });
      const request = use(transaction.objectStore('keys'));
      transaction.oncomplete = () => done(request.result);
      transaction.onabort = () => failed(transaction.error);
    };
  });

  // `name` is undefined until the key is enrolled.
  const load = async () => {
    const pair = await stored('readonly', keys => keys.get(slot));
    if (!pair) {
      setMessage('This browser has no approval key.');
      return {};
    }
    const publicKey = hex(await crypto.subtle.exportKey('raw', pair.publicKey));
    const name = [...document.querySelectorAll('.enrolled')].find(one => one.value === publicKey)?.textContent;
    setMessage(name ? `This browser's key is enrolled as ${name}.` : `This browser's key is not enrolled.`);
    return { pair, publicKey, name };
  };

  const offerToSign = ({ pair, name }) => {
    byId('help').hidden = Boolean(name);
    if (!name) return;
    const button = form.querySelector('button');
    button.disabled = false;
    form.onsubmit = event => {
      event.preventDefault();
      button.disabled = true;
      const statement = new TextEncoder().encode(byId('statement').textContent);
      crypto.subtle.sign('Ed25519', pair.privateKey, statement).then(signature => {
        form.elements.key.value = name;
        form.elements.signature.value = hex(signature);
        form.submit();
      }, fail);
    };
  };

  const make = async () => {
    const pair = await crypto.subtle.generateKey('Ed25519', false, ['sign', 'verify']);
    // Unlike `put`, `add` never replaces a key that another tab has made.
    await stored('readwrite', keys => keys.add(pair, slot));
    navigator.storage?.persist?.();
    offerToEnroll(await load());
  };

  const offerToEnroll = ({ pair, publicKey, name }) => {
    byId('make').hidden = Boolean(pair);
    byId('make').onclick = () => make().catch(fail);
    if (!pair || name) return;
    const key = `browser-${publicKey.slice(0, 12)}`, [sign, enroll] = byId('enroll').querySelectorAll('code');
    sign.textContent = `meshctl admin key sign --subject "enroll-key ${key} ${owner} ${publicKey}" --key MY.key --file FIRST.approval`;
    enroll.textContent = `printf 'key = "${key}"\\nowner = "${owner}"\\npublic_key = "${publicKey}"\\n' > ${key}.pub\n`
      + `meshctl admin key enroll ${key}.pub --approval FIRST.approval --approval SECOND.approval`;
    byId('enroll').hidden = false;
  };

  await load().then(form ? offerToSign : offerToEnroll).catch(fail);
})();
