import { useState } from "preact/hooks";
import { asFailure, type Loadable, readLines, sleep, useWhileVisible } from "../api";
import { count, integer, sortedByName } from "../format";
import { Badge, Command, Empty, Loaded, Page, Prose } from "../parts/basics";
import { Dialog, openDialog } from "../parts/dialog";
import type { SwarmCard } from "../wire";

const refreshInterval = 15_000;

function useSwarms(): Loadable<Record<string, SwarmCard>> {
  const [state, setState] = useState<Loadable<Record<string, SwarmCard>>>({});

  function add(card: SwarmCard) {
    // While a swarm is asked again, its last result stays.
    const settled = card.Status || card.Error;
    setState(({ data }) => ({ data: { ...data, [card.Name]: settled ? card : { ...data?.[card.Name], ...card } } }));
  }

  useWhileVisible(async (signal) => {
    while (!signal.aborted) {
      try {
        for await (const cards of readLines<SwarmCard>("swarms", signal)) cards.forEach(add);
      } catch (error) {
        if (!signal.aborted) setState({ error: asFailure(error) });
      }

      await sleep(refreshInterval);
    }
  }, []);

  return state;
}

function Health({ card: { Status, Error } }: { card: SwarmCard }) {
  if (Error) return <Badge state="unreachable" tone="critical" />;
  if (!Status) return <Badge state="connecting" />;
  if (Status.Unavailable) return <Badge state="unavailable" tone="idle" />;
  if (Status.NoLeaderSince) return <Badge state="no leader" tone="critical" />;
  const { Problems, Alerts, NodesDown, ServicesShort } = Status; // an older swarm counts no problems
  if (Problems || Alerts || NodesDown || ServicesShort) return <Badge state="needs attention" tone="warning" />;
  return <Badge state="ok" />;
}

function Card({ card }: { card: SwarmCard }) {
  const { Status: status } = card;
  const problem = card.Error ?? status?.Unavailable;

  return (
    <li class="card padded column" data-row>
      <div>
        <div class="heading">
          <h2>
            {card.Current || card.URL ? <a href={card.Current ? "#/" : card.URL}>{card.Name}</a> : card.Name}{" "}
            {card.Current && <small>current</small>}
          </h2>
          <Health card={card} />
        </div>
        <small>{card.Host}</small>
      </div>
      {problem && <Prose text={problem} />}
      {status && !problem && (
        <ul>
          <li>
            {integer(status.Nodes - status.NodesDown)} of {count(status.Nodes, "node")} ready,{" "}
            {count(status.Managers, "manager")}
          </li>
          <li>
            {count(status.Services, "service")}, {integer(status.ServicesShort)} with missing tasks
          </li>
          <li>{count(status.Alerts, "open alert")}</li>
        </ul>
      )}
      {card.Connect && (
        <details>
          <summary>Connect from another machine</summary>
          <Command text={card.Connect} />
        </details>
      )}
    </li>
  );
}

function AddDialog() {
  return (
    <Dialog title="Add a swarm">
      <p>To create a swarm on machines that you can reach over SSH, run:</p>
      <Command text="shoal up root@HOST1 root@HOST2 root@HOST3" />
      <p>To add an existing swarm, give the address of one of its managers:</p>
      <Command text="shoal up root@MANAGER" />
      <p>
        Then start <code>shoal console</code> again.
      </p>
    </Dialog>
  );
}

export function SwarmsPage() {
  const swarms = useSwarms();
  if (swarms.error?.status === 404) {
    return (
      <Page title="Swarms">
        <Empty title="A shared console shows only its own swarm" command="shoal console">
          To see all your contexts on one page, run this command on your own computer.
        </Empty>
      </Page>
    );
  }

  return (
    <Loaded from={swarms}>
      {(cards) => (
        <Page
          title="Swarms"
          actions={
            <button class="primary" onClick={() => openDialog(<AddDialog />)}>
              Add a swarm
            </button>
          }
        >
          <ul class="swarms">
            {sortedByName(cards).map((card) => (
              <Card key={card.Name} card={card} />
            ))}
          </ul>
        </Page>
      )}
    </Loaded>
  );
}
