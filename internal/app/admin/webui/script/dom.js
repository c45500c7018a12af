
// This file updates the document. All external data is inserted as plain text, through setText.

const maxTextLength = 600;
const resultShownMs = 2 * 60 * 1000; // An old result must not pass for the current state.

const byId = (id) => document.getElementById(id);
const fieldOf = (row, name) => row.querySelector('[data-is="' + name + '"]');

// sanitize truncates a text, and replaces control characters, invisible characters and
// bidirectional overrides.
function sanitize(text, maxLength = maxTextLength) {
  text = String(text);
  if (text.length > maxLength) text = text.slice(0, maxLength) + '\u2026';
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, '\ufffd');
}

// codePattern matches the commands and the file names in a text. It affects only how they look.
const codePattern = new RegExp('(' + [
  /\borthanc-oauth (?:(?:test|resend|send|verify) [\w.-]*\w(?=[;,]|\.?$|\. | to | --since | --sidecar| on Orthanc)|unsent (?:resend|drop|acknowledge)|[a-z][a-z-]+)(?: --(?:server|study|since) [\w.-]*\w| --[a-z-]+| [A-Z]{3,}\b| \/[\w./-]*\w)*/,
  /\b(?:chmod|chown|getent|dig) \S+ \S*[^\s.,;]/,
  /\b(?:openssl|systemctl|timedatectl|icacls|certutil|w32tm) [^;,"]*[^;,". ]/,
  /\B\/(?:etc|var|usr|run|opt|srv|home|tmp)\/[\w./-]*\w/,
].map((pattern) => pattern.source).join('|') + ')');

// asCode returns a command in code type. Each word and each part of a path is an element, so a line
// cannot break at a hyphen.
function asCode(command) {
  const code = document.createElement('code');
  const words = command.match(/ |\/?[^ /]+\/?|\//g);
  code.append(...words.map((word) => word === ' ' ? word : Object.assign(document.createElement('span'), {textContent: word})));
  return code;
}

// setText sets the text of an element. It skips an unchanged text, which a screen reader would
// announce again.
function setText(element, text, maxLength = maxTextLength) {
  text = text === undefined || text === null ? '' : sanitize(text, maxLength);
  if (element.textContent === text) return;
  element.replaceChildren(...text.split(codePattern).map((part, i) => i % 2 === 1 ? asCode(part) : part).filter(Boolean));
}

// setLink sets the target of a link. Without a URL, the link becomes plain text.
function setLink(link, url) {
  if (url) link.href = url;
  else link.removeAttribute('href');
}

// fillRow sets the texts of a row, by the data-is attributes of its elements.
function fillRow(row, texts) {
  for (const name in texts) setText(fieldOf(row, name), texts[name]);
}

// updateRows makes a container show one copy of a template for each item. It reuses existing rows,
// so that the focus and the selection are preserved. Each row keeps its item in row.item.
function updateRows(container, template, items, keyOf, showRow) {
  const focused = document.activeElement;
  const unused = new Set(container.children), byKey = new Map(Array.from(unused, (row) => [row.key, row]));
  items.forEach((item, i) => {
    const key = keyOf(item, i);
    const row = unused.delete(byKey.get(key)) ? byKey.get(key) : byId(template).content.firstElementChild.cloneNode(true);
    Object.assign(row, {key, item});
    if (container.children[i] !== row) container.insertBefore(row, container.children[i] || null);
    showRow(row, item);
  });
  for (const row of unused) row.remove();
  if (focused !== document.activeElement && focused.isConnected) focused.focus({preventScroll: true});
}

// updateTable is like updateRows for the table of a section. It hides a section without items.
function updateTable(sectionId, template, items, keyOf, showRow) {
  updateRows(byId(sectionId).querySelector('tbody'), template, items, keyOf, showRow);
  byId(sectionId).hidden = items.length === 0;
}

// onButton calls a handler for clicks on the buttons in a container, also on those added later.
function onButton(container, handler) {
  container.addEventListener('click', (event) => {
    const button = event.target.closest('button');
    if (button) handler(button);
  });
}

// runAction marks an element as busy while an action runs, shows the text that the action returns
// or its error, and refreshes the page. It does nothing if the element is busy already.
// Only that text may be longer than usual, up to maxLength.
async function runAction(busyElement, resultElement, pendingText, action, maxLength = maxTextLength) {
  if (busyElement.hasAttribute('aria-busy')) return;
  busyElement.setAttribute('aria-busy', 'true');
  clearTimeout(resultElement.timer);
  resultElement.classList.remove('error');
  setText(resultElement, pendingText);
  try {
    setText(resultElement, asSentence(await action()), maxLength);
  } catch (error) {
    resultElement.classList.add('error');
    setText(resultElement, describeError(error));
  }
  resultElement.timer = setTimeout(() => setText(resultElement, ''), resultShownMs);
  busyElement.removeAttribute('aria-busy');
  poll();
}

// askToConfirm shows a question in a dialog, and resolves to true if the user confirms it.
// Each of the choices gets a checkbox that is selected at first; see selectedChoices.
function askToConfirm(question, explanation, confirmLabel, {title = '', choices = []} = {}) {
  const dialog = byId('confirm');
  byId('choices').hidden = choices.length === 0;
  setText(byId('choices-title'), title);
  byId('choice-list').replaceChildren(); // A reused row would keep the user's last answer.
  updateRows(byId('choice-list'), 'choice', choices, (name) => name, (row, name) => fillRow(row, {name}));
  setText(byId('question'), question);
  setText(byId('explanation'), explanation);
  setText(byId('confirmed'), confirmLabel);
  dialog.returnValue = '';
  dialog.showModal();
  return new Promise((resolve) => dialog.addEventListener('close', () => resolve(dialog.returnValue === 'confirmed'), {once: true}));
}

// selectedChoices returns the choices of the last dialog that the user has left selected.
const selectedChoices = () => Array.from(byId('choice-list').children).filter((row) => row.control.checked).map((row) => row.item);

onButton(byId('confirm'), (button) => byId('confirm').close(button.id));

// adviceShown holds the advice that already appears higher on the page.
let adviceShown = [];

// adviceIfNew returns the advice as a sentence, or "" if advice that starts with it is shown already.
function adviceIfNew(advice = '') {
  if (adviceShown.some((shown) => shown.startsWith(advice))) return '';
  adviceShown.push(advice);
  return asSentence(advice);
}
