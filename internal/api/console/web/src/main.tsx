// The entry point. It holds the first screen; the other pages are loaded once that is shown.

import { render } from "preact";
import { useEffect, useErrorBoundary, useLayoutEffect } from "preact/hooks";
import { context, Failure, post, token } from "./api";
import { useCell } from "./cell";
import { listenForKeys } from "./keys";
import { isVisitor, live, useStatus } from "./live";
import { deferred, loadDeferred, openDeferred } from "./loader";
import { OverviewPage } from "./pages/overview";
import { Empty, Loaded, Page, Prose } from "./parts/basics";
import { closeDialog, Overlays, showToast } from "./parts/dialog";
import { Banner, Sidebar } from "./parts/frame";
import { link, navigate, route } from "./router";
import "./theme";

const openPalette = () => openDeferred(({ Palette }) => <Palette />);
const openKeyHelp = () => openDeferred(({ KeyHelp }) => <KeyHelp />);

function Content({ page, name }: { page: string; name: string }) {
  const status = useStatus();
  const modules = useCell(deferred);
  const [crash] = useErrorBoundary((error) => console.error(error));
  if (crash) return <Loaded from={{ error: new Failure(`The page has a bug: ${crash}`) }}>{() => null}</Loaded>;

  if (status?.Unavailable && page !== "swarms" && page !== "settings") {
    return (
      <Page title={status.Host}>
        <Empty title="There is no swarm to show here">
          <Prose text={status.Unavailable} />
        </Empty>
      </Page>
    );
  }

  if (page === "") return <OverviewPage />;
  return <Loaded from={modules}>{({ OtherPage }) => <OtherPage page={page} name={name} />}</Loaded>;
}

const focusMain = () => document.querySelector("main")?.focus({ preventScroll: true });

function App() {
  const { page, name } = useCell(route);
  const { failure, heardAt } = useCell(live);
  const modules = useCell(deferred);
  const isShutOut = failure?.status === 401 || isVisitor(failure);
  const atEntrance = isShutOut || /^#(invite|login|recovery|site)=/.test(location.hash);
  useStatus(); // keeps the stream wanted, so that signing in resumes it

  const pastFirstScreen = Boolean(page || heardAt || failure);
  useEffect(() => void (pastFirstScreen && loadDeferred()), [pastFirstScreen]);
  useLayoutEffect(() => {
    closeDialog();
    scrollTo(0, 0);
    focusMain();
  }, [page, name, atEntrance]);

  if (atEntrance) {
    return (
      <main class="entrance" tabIndex={-1}>
        <Loaded from={modules}>{({ SignInPage }) => <SignInPage />}</Loaded>
        <Overlays />
      </main>
    );
  }

  return (
    <>
      <Sidebar page={page} onSkip={focusMain} onSearch={openPalette} />
      <main tabIndex={-1}>
        <Banner />
        <Content key={link(page, name)} page={page} name={name} />
      </main>
      <Overlays />
    </>
  );
}

/** Trades the key in a link of `shoal console` for a token. */
async function redeemKey() {
  const key = /^#key=(.+)/.exec(location.hash)?.[1];
  if (!key) return;

  navigate(link(""), "replaceState");
  try {
    const session = await post<{ Token: string; Context: string }>("session", { Key: key });
    context.set(session.Context);
    token.set(session.Token);
  } catch {
    // The link was used before. The token from then may still work; if not, the sign-in page says what to do.
  }
}

/** Makes room for the page "#site=", and sets aside the fragment of the link that has led here through a site. */
function arriveFromSite() {
  if (!location.search.startsWith("?site=")) return;

  const page = "#" + location.search.slice(1);
  if (location.hash) sessionStorage.setItem(page, location.hash);
  navigate(location.pathname + page, "replaceState");
}

/** Shows the confirmation of a change that has loaded the page anew. */
function showConfirmation() {
  const text = sessionStorage.getItem("confirmation");
  sessionStorage.removeItem("confirmation");
  if (text) showToast(text);
}

arriveFromSite();
showConfirmation();
addEventListener("hashchange", redeemKey);
listenForKeys(openPalette, openKeyHelp);
redeemKey().then(() => render(<App />, document.getElementById("app")!));
