import type { PlantedFault } from '../planted-faults.ts';

/** Faults that the simulation of corruption must find. */
export const corruptionFaults: readonly PlantedFault[] = [];
