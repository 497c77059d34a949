// The few functions with which the page builds and changes its elements. Text is only ever set as text.

export function element<K extends keyof HTMLElementTagNameMap>(
  tag: K,
  attributes: Readonly<Record<string, string>> = {},
  ...children: (Node | string)[]
): HTMLElementTagNameMap[K] {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  made.append(...children);
  return made;
}

export function byId(id: string): HTMLElement {
  const found = document.getElementById(id);
  if (found === null) throw new Error(`The page has no element '${id}'.`);
  return found;
}

/** Sets an element's text. Leaves it alone if nothing changes, so that a selection in it stays. */
export function setText(target: Element, text: string): void {
  if (target.textContent !== text) target.textContent = text;
}

export interface Part<T> {
  readonly root: Element;
  update(item: T): void;
}

/**
 * Keeps elements equal to a list. Elements that stay are not touched, so they keep focus, selection and what
 * is open. Earlier children of the parent, such as the head of a table, stay in front.
 */
export class List<T> {
  readonly #parent: Element;
  readonly #create: (key: string) => Part<T>;
  readonly #parts = new Map<string, Part<T>>();
  readonly #first: number;

  constructor(parent: Element, create: (key: string) => Part<T>) {
    this.#parent = parent;
    this.#create = create;
    this.#first = parent.children.length;
  }

  update(items: readonly T[], keyOf: (item: T) => string): void {
    const keys = new Set(items.map(keyOf));
    for (const [key, { root }] of this.#parts) {
      if (keys.has(key)) continue;
      root.remove();
      this.#parts.delete(key);
    }
    for (const [index, item] of items.entries()) {
      const key = keyOf(item);
      const part = this.#parts.get(key) ?? this.#create(key);
      this.#parts.set(key, part);
      const present = this.#parent.children[this.#first + index];
      if (present !== part.root) this.#parent.insertBefore(part.root, present ?? null);
      part.update(item);
    }
  }
}

/**
 * The button ignores clicks for this long, because its meaning may change after the first click of a double
 * click.
 */
const CLICK_PAUSE_MS = 500;

/**
 * Creates a button that cannot be pressed again while its action is under way. It never loses the focus,
 * because setOff() is used instead of `disabled`.
 */
export function actionButton(label: string, act: () => Promise<unknown>): HTMLButtonElement {
  const button = element('button', { type: 'button' }, label);
  let isBusy = false;
  button.addEventListener('click', async () => {
    if (isBusy || button.ariaDisabled === 'true') return;
    isBusy = true;
    const paused = new Promise((resolve) => setTimeout(resolve, CLICK_PAUSE_MS));
    await Promise.allSettled([act(), paused]);
    isBusy = false;
  });
  return button;
}

export function setOff(button: HTMLButtonElement, isOff: boolean): void {
  button.ariaDisabled = isOff ? 'true' : null;
}
