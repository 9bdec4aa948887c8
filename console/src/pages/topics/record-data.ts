// The keys, values and headers of records.

import { path, request } from "../../api/request";
import type { RecordData, TopicRecord } from "../../api/types";

/** An excerpt has only the beginning of its key and its value, and no headers. */
export type ListedRecord = TopicRecord & { isExcerpt?: boolean };

/** Bytes that are not text are shown in hexadecimal. */
export function dataText(data: RecordData | null | undefined): string | null {
  if (!data) return null;
  if (data.text != null) return data.text;
  return data.base64 == null ? `${data.bytes} bytes of binary data` : hexadecimal(data.base64);
}

export function hexadecimal(base64: string): string {
  return Array.from(atob(base64), (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0")).join(" ");
}

/** A scan shortens large values. This loads the rest, if there is any. */
export async function wholeRecord(topic: string, record: ListedRecord, signal?: AbortSignal): Promise<TopicRecord> {
  const parts = [record.key, record.value, ...record.headers.map((header) => header.value)];
  if (!record.isExcerpt && !parts.some((part) => part?.truncated)) return record;
  return request("GET", path`topics/${topic}/records/${record.partition}/${record.offset}`, { signal });
}
