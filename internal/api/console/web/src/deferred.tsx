// Everything that the first screen does not need.

import type { ComponentType } from "preact";
import { useLoaded } from "./api";
import { explainLoadError } from "./loader";
import { ActivityPage } from "./pages/activity";
import { ConnectPage } from "./pages/connect";
import { DiskPage } from "./pages/disk";
import { EditPage } from "./pages/edit";
import { ImagesPage } from "./pages/images";
import { LogsPage } from "./pages/logs";
import { NodePage, NodesPage } from "./pages/nodes";
import { ServicePage } from "./pages/service";
import { SettingsPage } from "./pages/settings";
import { SitesPage } from "./pages/sites";
import { StackPage, StacksPage } from "./pages/stacks";
import { SwarmsPage } from "./pages/swarms";
import { TaskPage } from "./pages/task";
import { VolumesPage } from "./pages/volumes";
import { Empty, Loaded, Page } from "./parts/basics";

export { SignInPage } from "./pages/signin";
export { ExplainDialog } from "./parts/explain";
export { KeyHelp, Palette } from "./parts/palette";

/** Loads the page with the forms for rules and receivers only when it is opened, since few visits need it. */
function AlertsPage() {
  const module = useLoaded(() => import("./pages/alerts").catch(() => Promise.reject(explainLoadError())));
  return <Loaded from={module}>{({ AlertsPage }) => <AlertsPage />}</Loaded>;
}

function FilesPage({ name }: { name: string }) {
  const module = useLoaded(() => import("./pages/files").catch(() => Promise.reject(explainLoadError())));
  return <Loaded from={module}>{({ FilesPage }) => <FilesPage name={name} />}</Loaded>;
}

const pages: Record<string, ComponentType<{ name: string }>> = {
  activity: ActivityPage,
  alerts: AlertsPage,
  connect: ConnectPage,
  disk: DiskPage,
  edit: EditPage,
  files: FilesPage,
  images: ImagesPage,
  logs: LogsPage,
  node: NodePage,
  nodes: NodesPage,
  service: ServicePage,
  settings: SettingsPage,
  sites: SitesPage,
  stack: StackPage,
  stacks: StacksPage,
  swarms: SwarmsPage,
  task: TaskPage,
  volumes: VolumesPage,
};

export function OtherPage({ page, name }: { page: string; name: string }) {
  if (!Object.hasOwn(pages, page)) {
    return (
      <Page title="Not found">
        <Empty title={`There is no page "${page}"`}>
          <a href="#/">Go to the overview</a>
        </Empty>
      </Page>
    );
  }

  const Content = pages[page];
  return <Content name={name} />;
}
