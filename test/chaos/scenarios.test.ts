// Runs each scenario once, faster than for an audience.
// time limit: 120 s
// real threads
import { test } from 'uvu';
import { runScenario, SCENARIOS } from './scenarios.ts';

for (const scenario of SCENARIOS) {
  test(`${scenario.name}: ${scenario.description}`, async () => {
    const lines: string[] = [];
    try {
      await runScenario(scenario, 'fast', (line) => lines.push(line));
    } catch (error) {
      throw new Error(`${(error as Error).message}\n${lines.join('\n')}`, { cause: error });
    }
  });
}

test.run();
