// How far one reader is behind. The pages of all kinds of reader begin with this.

import { useGet } from "../../api/hooks";
import type { Paged, Reader, ReaderKind } from "../../api/types";
import { bytes, compact, count, duration, rate } from "../../format";
import { Figures } from "../../ui/layout";
import { Loaded, Notice } from "../../ui/states";
import { Status, toneOf } from "../../ui/status";
import { explanation } from "./findings";
import { Period, type PlotChoice, Plots, useHistory } from "./history";
import { catchUp, held, lost, untilLoss } from "./readers";

const PLOTS: PlotChoice[] = [
  { title: "Lag", series: { Records: "lag_records" }, format: compact },
  { title: "Lag in time", series: { "Oldest unread record": "lag_seconds" }, format: duration },
  { title: "Rate", series: { "Records read": "read_rate" }, format: rate },
];

export function useReader(kind: ReaderKind, name: string) {
  return useGet<Paged<Reader>>("distances/readers", { kind, name });
}

/** `explained` means that the page already has the `Explanation`. */
export function Distance({ kind, name, explained }: { kind: ReaderKind; name: string; explained?: boolean }) {
  const readers = useReader(kind, name);
  const history = useHistory(readers.data?.total ? { kind, name } : null);

  return (
    <Loaded resource={readers}>
      {({ items: [reader] }) =>
        reader && (
          <>
            {!explained && <Explanation reader={reader} />}
            <Figures
              figures={{
                Status: <Status word={reader.status} />,
                "Unread records": reader.lag_records != null && count(reader.lag_records),
                "Unread size": (reader.lag_bytes != null || reader.lag_records === 0) && bytes(reader.lag_bytes ?? 0),
                "Lag in time": duration(reader.lag_seconds),
                "Catches up in": catchUp(reader),
                "Loses data in": untilLoss(reader),
                "Records lost": lost(reader),
                "Held changes": held(reader) ?? false,
              }}
            />
            <div class="row">
              <h2 class="grow">History</h2>
              <Period />
            </div>
            <Plots history={history} plots={reader.lag_records == null ? PLOTS.slice(1) : PLOTS} />
          </>
        )
      }
    </Loaded>
  );
}

export function Explanation({ reader }: { reader: Reader }) {
  const text = explanation(reader);
  return text ? (
    <Notice tone={toneOf(reader.status)} quiet>
      {text}
    </Notice>
  ) : null;
}
