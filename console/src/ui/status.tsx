// The status words of the server, with their colors.

import { words } from "../format";
import { Badge, type Tone } from "./states";

const WORDS: [Tone, string[]][] = [
  ["good", ["Ok", "Met", "Live", "Running", "Streaming", "Stable", "Ready", "Exists"]],
  [
    "info",
    ["Catching up", "Starting", "Loading", "Copying", "Moving", "Leaving", "Replaying", "Assigning", "Reconciling"],
  ],
  ["info", ["Connecting", "Opening", "Backfilling", "Building", "Arriving"]],
  ["warning", ["Behind", "Degraded", "Stalled", "Retrying", "Missed", "Preparing rebalance", "Completing rebalance"]],
  ["bad", ["At risk", "Lost", "Failed", "Failing", "Stopped", "Not ready", "Overdue", "Unavailable"]],
];

export function Status({ word }: { word: string }) {
  return (
    <Badge tone={toneOf(word)}>
      <i />
      {statusText(word)}
    </Badge>
  );
}

export function statusText(word: string): string {
  return word === "ok" ? "OK" : words(word);
}

export function toneOf(word: string): Tone {
  return WORDS.find(([, known]) => known.includes(words(word)))?.[0] ?? "neutral";
}
