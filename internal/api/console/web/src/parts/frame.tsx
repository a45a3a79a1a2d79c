// What surrounds every page: the navigation, and the warning that the page is out of date.

import { useCell } from "../cell";
import { clock, count, duration, integer } from "../format";
import { sections } from "../keys";
import { live, now, useStatus, useSwarmName } from "../live";
import { link } from "../router";
import { Badge, Notice, Prose } from "./basics";
import { Icon } from "./icon";

export function Sidebar({ page, onSkip, onSearch }: { page: string; onSkip: () => void; onSearch: () => void }) {
  const status = useStatus();
  const name = useSwarmName();
  const alerts = status?.Alerts ?? 0;
  const outdated = live.value.failure || status?.NoLeaderSince;

  return (
    <header class="sidebar">
      <button class="skip" onClick={onSkip}>
        Skip to the content
      </button>
      <div class="brand">
        <img src="assets/icon.svg" alt="" width={32} height={32} />
        <div>
          <strong>Shoal</strong>
          <small title={name}>{name}</small>
        </div>
      </div>
      <button class="search" aria-label="Go to" onClick={onSearch}>
        <Icon name="search" />
        Go to<kbd aria-hidden="true">/</kbd>
      </button>
      <nav aria-label="Pages">
        {sections.map((s) => (
          <a href={link(s.page)} aria-current={s.page === page ? "page" : s.below?.includes(page)}>
            <Icon name={s.page || "overview"} />
            {s.title}
            {s.page === "alerts" && alerts > 0 && <span class="counter">{integer(alerts)}</span>}
          </a>
        ))}
      </nav>
      <span class="unseen" role="status">
        {alerts > 0 && count(alerts, "open alert")}
      </span>
      {status && (
        <div class="about">
          {outdated ? <Badge state="out of date" tone="warning" /> : <Badge state="live" tone="good" />}
          {status.User && <small>{status.User}</small>}
          <small>{status.Version}</small>
        </div>
      )}
    </header>
  );
}

export function Banner() {
  const { failure, heardAt } = useCell(live);
  const leaderless = useStatus()?.NoLeaderSince;

  if (failure && heardAt) {
    return (
      <div class="banner">
        <Notice tone="warning">
          <strong>
            This page shows the swarm as of {clock(heardAt)}
            <span aria-hidden="true">, {duration(now() - heardAt)} ago</span>.
          </strong>{" "}
          <Prose text={failure.message} /> Trying to reconnect.
        </Notice>
      </div>
    );
  }

  if (!leaderless) return null;
  return (
    <div class="banner">
      <Notice tone="critical">
        <strong>The managers have had no leader since {clock(leaderless)}.</strong> Tasks keep running, but nothing can
        be changed and this page may be out of date. Run <code>shoal swarm health</code> to see how to recover.
      </Notice>
    </div>
  );
}
