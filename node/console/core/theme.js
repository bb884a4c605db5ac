// The colour scheme and the typeface.

const THEME_KEY = 'rollcall-theme';
const systemDark = matchMedia('(prefers-color-scheme: dark)');

export const isDark = () => (document.documentElement.dataset.theme || (systemDark.matches ? 'dark' : '')) === 'dark';

/** Switches between light and dark. Choosing the system's scheme follows the system again. */
export function toggleTheme() {
  const wantsDark = !isDark();
  const theme = wantsDark === systemDark.matches ? '' : wantsDark ? 'dark' : 'light';
  localStorage.setItem(THEME_KEY, theme);
  document.documentElement.dataset.theme = theme;
}

/** Applies the stored colour scheme. */
export function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem(THEME_KEY) ?? '';
}

/** Loads the typeface. Until then, and on failure, the system's font is used. */
export async function loadFont() {
  // The Content Security Policy has no `font-src`, so style sheets cannot load fonts.
  await fetch('vendor/inter/inter-latin-wght-normal.woff2', { priority: 'low' })
    .then((response) => response.arrayBuffer())
    .then((data) => new FontFace('Inter', data, { weight: '100 900' }).load())
    .then((font) => document.fonts.add(font), () => {});
}

/** Resolves a colour of theme.css to `rgb(…)`, for drawing on a canvas. */
export function resolveColour(name = '') {
  const probe = document.head.appendChild(document.createElement('meta'));
  probe.style.color = `var(--${name})`;
  const { color } = getComputedStyle(probe);
  probe.remove();
  return color;
}
