package machines

import (
	"context"
	"errors"
	"fmt"
)

// reinstall puts Shoal back on the machines whose data has outlasted `shoal uninstall`. Only a running daemon can tell
// which swarm that data belongs to, so this precedes the plan. Its error is ready to be printed.
func (u *upRun) reinstall(ctx context.Context) error {
	var errs []error
	for _, m := range u.machines {
		if m.isDormant() {
			u.report(m, "%s was uninstalled, and has kept its data and its swarm", m.hostname)
			_, err := splitProblems(m.problems(), u.force)
			errs = append(errs, errorOn(m.name(), err))
		}
	}

	if err := errors.Join(errs...); err != nil {
		return new(progress).explain(ctx, err, nothingChanged)
	}
	if u.dryRun {
		fmt.Fprintf(u.cli.Out(), "\nWould first install Shoal %s there again.\n", u.source.version)
		fmt.Fprintln(u.cli.Out(), "Not checked: the further steps, which depend on that swarm.")
		return nil
	}

	fmt.Fprintf(u.cli.Out(), "Installing Shoal %s there again\n", u.source.version)
	err := u.forEach(func(m *machine) error {
		if !m.isDormant() {
			return nil
		}
		if err := m.install(ctx, u.source); err != nil {
			return err
		}

		return m.inspect(ctx)
	})
	if err != nil {
		return new(progress).explain(ctx, err, runAgain)
	}

	return nil
}
