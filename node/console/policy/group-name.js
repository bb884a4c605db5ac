// In policy files and URLs, `*` stands for all groups of a namespace, which the API names with the
// empty string. A group that is literally named `*` is written `\*`.

export const readGroup = (written = '') => (written === '*' ? '' : written.replace(/^\\(?=\\*\*$)/, ''));

export const writeGroup = (name = '') => (name === '' ? '*' : name.replace(/^(?=\\*\*$)/, '\\'));
