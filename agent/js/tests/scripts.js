// Runs the golden scripts in proto/session/scripts, which all implementations of the device
// protocol share. Each block has commands, `---`, and the expected effects. A block without `---`
// is a comment.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

export const project = new URL('../../../', import.meta.url);

/**
 * Runs a script. `commands` maps each command name to a function that takes the command's arguments
 * and returns its effects, one per output line. Skips blocks with unsupported commands, and returns
 * those commands.
 */
export function runScript(name, commands, commandOf = (words) => words.shift()) {
  const script = readFileSync(new URL(`proto/session/scripts/${name}`, project), 'utf8');
  const missing = new Set();
  let blocks = 0;
  for (const block of script.trimEnd().split('\n\n')) {
    const [inputs, expected] = block.split('\n---');
    if (expected === undefined) continue;
    const lines = inputs.split('\n').filter((line) => !line.startsWith('#')).map((line) => line.split(' '));
    const unknown = lines.map((words) => commandOf([...words])).filter((command) => !commands[command]);
    unknown.forEach((command) => missing.add(command));
    if (unknown.length) continue;
    const effects = lines.map((words) => {
      const command = commandOf(words);
      return commands[command](...words);
    });
    assert.equal(effects.flat().filter(Boolean).map((effect) => `\n${effect}`).join(''), expected, `${name}, after:\n${inputs}`);
    blocks += 1;
  }
  assert.ok(blocks > 2, `${name} has too few runnable blocks`);
  return [...missing];
}
