import { Empty, Page } from "../parts/basics";

export function SignInPage() {
  return (
    <Page title="Sign in">
      <Empty title="This page needs a new link" command="shoal console">
        A link works once, and lasts as long as the command that printed it. This prints a new one:
      </Empty>
    </Page>
  );
}
