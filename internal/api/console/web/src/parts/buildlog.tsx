// The output of one attempt to deploy a commit.

import { useRef, useState } from "preact/hooks";
import { asFailure, get, type Loadable, sleep, useWhileVisible } from "../api";
import type { FollowLog } from "../wire";
import { ErrorNotice } from "./basics";
import { plainText } from "./loglines";

const pollInterval = 1000;
const maxLength = 2 << 20; // as much as a manager keeps
const gap = "[Earlier output was dropped.]\n";

/** Returns the log so far, and keeps appending to it until the attempt ends. */
function useBuildLog(stack: string, attempt: string): Loadable<string> {
  const [state, setState] = useState<Loadable<string>>({});
  const read = useRef({ text: "", offset: 0 }).current;

  useWhileVisible(async (signal) => {
    while (!signal.aborted) {
      try {
        const part = await get<FollowLog>(`views/build-log/${stack}/${attempt}/${read.offset}`, signal);
        const text = read.text + (part.Offset > read.offset ? gap : "") + part.Text;
        read.text = text.length > maxLength ? gap + text.slice(-maxLength) : text;
        read.offset = part.Next;
        setState({ data: plainText({ Text: read.text }) });
        if (!part.IsRunning) return;
      } catch (thrown) {
        const error = asFailure(thrown);
        if (!signal.aborted) setState(({ data }) => ({ data, error }));
        if (error.status >= 400 && error.status < 500) return;
      }

      await sleep(pollInterval);
    }
  }, []);

  return state;
}

/** Shows one attempt. For another attempt, give the component another key. */
export function BuildLog({ stack, attempt }: { stack: string; attempt: string }) {
  const { data, error } = useBuildLog(stack, attempt);
  return (
    <>
      <ErrorNotice error={error} />
      {(data || !error) && (
        <div class="card log build" role="region" aria-label="Build log" tabIndex={0}>
          <pre>{data === undefined ? "Loading…" : data || "No output so far."}</pre>
        </div>
      )}
    </>
  );
}
