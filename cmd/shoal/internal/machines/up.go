package machines

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/restore"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// maxParallel limits the machines that share the client's uplink at a time.
	maxParallel = 8
	// lockNoticeDelay is how long `up` waits for a machine's lock before it prints a notice.
	lockNoticeDelay = 5 * time.Second
)

// upRun holds the options and state of one `shoal up`.
type upRun struct {
	cli     command.Cli
	from    string
	name    string
	isNew   bool
	yes     bool
	force   bool
	dryRun  bool
	encrypt *bool // nil without the flag
	prompts prompter
	restore restore.Run

	asDocker bool
	// isForCloud means that `shoal cloud` has chosen the machines. It keeps the contexts and reports the result itself.
	isForCloud bool
	// publicAddress is the floating IP, or the load balancer's name, in front of the machines. It may be empty.
	publicAddress string

	source   *source
	machines []*machine
	swarm    *swarmView // nil until one is found or created
	created  bool       // this run has created it
}

func newUpCommand(dockerCLI command.Cli) *cobra.Command {
	u := &upRun{cli: dockerCLI, prompts: prompter{streams: dockerCLI}}
	cmd := &cobra.Command{
		Use:   "up [OPTIONS] [USER@]HOST[:PORT][,KEY=VALUE...]...",
		Short: "Create a swarm, or add machines to it, over SSH",
		Long: `Install Shoal on machines over SSH, create a swarm from them, and point the
current context at the swarm. If the context already has a swarm, the machines
join that swarm. You can safely run the command again: it skips finished work.

Each machine needs Linux with systemd, and root or sudo access. You can add
settings after a machine's name, separated by commas:

  role=manager|worker       By default, a swarm gets three managers if it can
  zone=NAME                 The availability zone (engine label "zone")
  addr=IP|INTERFACE[:PORT]  The address at which other nodes reach the machine

A machine that is in a Docker swarm keeps its role and address, and Shoal uses
different ports there. A machine behind NAT becomes a worker, and reaches
other machines behind NAT through a manager.

With --restore, Shoal rebuilds a lost swarm on the machines from a backup
repository.`,
		Example:               "  shoal up root@198.51.100.1 root@198.51.100.2 admin@db1,zone=b",
		Args:                  cli.RequiresMinArgs(1),
		RunE:                  func(cmd *cobra.Command, args []string) error { return u.run(cmd.Context(), args) },
		DisableFlagsInUseLine: true,
	}

	f := cmd.Flags()
	f.StringVar(&u.from, "from", "", fromUsage)
	f.StringVar(&u.name, "name", "", "Name of the context (default: the first manager's host)")
	f.BoolVar(&u.isNew, "new", false, "Create a new swarm even if the current context has a swarm")
	f.BoolVarP(&u.yes, "yes", "y", false, "Join or restore a swarm without confirmation")
	f.BoolVar(&u.dryRun, "dry-run", false, "Check the machines and show their roles without changing them")
	f.BoolVar(&u.force, "force", false, "Continue even if checks of the machines or their tunnels fail")
	f.BoolVar(&u.asDocker, "as-docker", false, "Also listen on /var/run/docker.sock, for third-party tools")
	u.addEncryptFlag(f)
	u.restore.AddFlags(f, "restore")
	f.BoolVar(&u.prompts.passwordStdin, "sudo-password-stdin", false, "Read sudo's password from standard input")
	return cmd
}

func (u *upRun) run(ctx context.Context, args []string) error {
	if err := readRestoreOptions(&u.restore, u.cli); err != nil {
		return err
	}

	u.isNew = u.isNew || u.restore.IsWanted() // the current context's swarm is lost, or must be left alone
	if err := u.parse(args); err != nil {
		return err
	}
	return u.bringUp(ctx)
}

// bringUp puts the machines into one swarm.
func (u *upRun) bringUp(ctx context.Context) error {
	defer u.forEach(func(m *machine) error { m.close(); return nil })

	for _, step := range []func(context.Context) error{u.connect, u.lock, u.inspect, u.checkAsDocker} {
		if err := step(ctx); err != nil {
			return u.explain(ctx, new(progress), err, nothingChanged)
		}
	}

	next := nothingChanged
	if slices.ContainsFunc(u.machines, (*machine).isDormant) {
		if err := u.reinstall(ctx); err != nil || u.dryRun {
			return err
		}

		next = runAgain
	}

	if err := u.plan(ctx); err != nil {
		return u.explain(ctx, new(progress), err, next)
	}

	if u.dryRun {
		u.printPreview()
		return u.previewRestore(ctx)
	}

	steps := []func(context.Context) error{
		u.install, u.formSwarm, u.recordAddress, u.finish, u.settleEncryption, u.checkTunnels,
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return u.explain(ctx, u.progress(), err, runAgain)
		}
	}

	if u.restore.IsWanted() {
		return u.restore.Watch(ctx, managerCli{u.cli, u.swarm.api})
	}
	return nil
}

// explain is like [progress.explain]. `shoal cloud` has bought servers by now, and so gives advice of its own.
func (u *upRun) explain(ctx context.Context, p *progress, err error, next string) error {
	if u.isForCloud {
		return err
	}
	return p.explain(ctx, err, next)
}

func (u *upRun) parse(args []string) error {
	for _, arg := range args {
		if arg == "true" || arg == "false" {
			return fmt.Errorf("invalid machine %q: join an option and its value, as in --encrypt=%[1]s", arg)
		}

		t, err := parseTarget(arg)
		if err != nil {
			return fmt.Errorf("invalid machine %q: %w", arg, err)
		}
		if slices.ContainsFunc(u.machines, func(m *machine) bool { return strings.EqualFold(m.name(), t.name()) }) {
			return fmt.Errorf("machine %s is in the list twice", t.name())
		}

		u.machines = append(u.machines, &machine{target: t, force: u.force, asDocker: u.asDocker})
	}

	if err := u.checkContextName(); err != nil {
		return err
	}

	var err error
	u.source, err = openSource(u.from, u.cli.Err())
	return err
}

// forEach calls do for all machines concurrently and returns all their errors.
func (u *upRun) forEach(do func(*machine) error) error {
	errs := make([]error, len(u.machines))
	var g errgroup.Group
	g.SetLimit(maxParallel)
	for i, m := range u.machines {
		g.Go(func() error {
			errs[i] = errorOn(m.name(), do(m))
			return nil
		})
	}

	_ = g.Wait()
	return errors.Join(errs...)
}

// report prints a line about a machine.
func (u *upRun) report(m *machine, format string, args ...any) {
	width := 0
	for _, other := range u.machines {
		width = max(width, len(other.name()))
	}

	fmt.Fprintf(u.cli.Out(), "%-*s  %s\n", width, m.name(), printable(fmt.Sprintf(format, args...)))
}

// connect logs in to one machine at a time, because ssh and sudo may have questions.
func (u *upRun) connect(ctx context.Context) error {
	fmt.Fprintf(u.cli.Out(), "Checking %s\n", text.Count(len(u.machines), "machine"))
	for _, m := range u.machines {
		if err := m.logIn(ctx, &u.prompts); err != nil {
			return errorOn(m.name(), err)
		}
	}

	return u.forEach(func(m *machine) error { return m.startSetup(u.source) })
}

// lock takes the machines' locks in an order that all clients share, so that two runs never wait for each other.
func (u *upRun) lock(ctx context.Context) error {
	if u.dryRun {
		return nil
	}

	ordered := slices.SortedFunc(slices.Values(u.machines), func(a, b *machine) int {
		return cmp.Or(cmp.Compare(a.hostname, b.hostname), a.sshAddr.Compare(b.sshAddr))
	})

	owner := rand.Text()
	for _, m := range ordered {
		notice := time.AfterFunc(lockNoticeDelay, func() { u.report(m, "waiting for another installation to end") })
		err := m.setup.Lock(ctx, owner)
		notice.Stop()
		if err != nil {
			return errorOn(m.name(), err)
		}
	}

	return nil
}

func (u *upRun) inspect(ctx context.Context) error {
	return u.forEach(func(m *machine) error { return m.inspect(ctx) })
}

// plan chooses the swarm and the roles, and asks for any confirmation.
func (u *upRun) plan(ctx context.Context) error {
	named, current, err := u.findSwarms(ctx)
	if err != nil {
		return err
	}

	guessNAT(u.machines, named) // for the founder
	p, err := choosePlan(u.machines, named, current, u.isNew && !u.mayResumeCloudRestore())
	if err != nil {
		return err
	}

	u.swarm = p.swarm
	if err := u.checkRestoreContinues(ctx); err != nil {
		return err
	}

	managers := 0
	if u.swarm != nil {
		if err := checkVersions(u.swarm.managers()); err != nil {
			return err
		}
		managers = len(u.swarm.managers())
	}

	guessNAT(u.machines, u.swarm)
	if err := assignRoles(filterBare(u.machines), managers); err != nil {
		return err
	}

	var errs []error
	for _, m := range u.machines {
		errs = append(errs, errorOn(m.name(), u.review(m)))
	}

	u.announceDocker()
	u.printWarnings()
	if err := errors.Join(errs...); err != nil || !p.needsConfirmation || u.yes || u.dryRun {
		return err
	}

	return u.prompts.confirm(ctx, fmt.Sprintf("Join %s?", u.swarm))
}

// findSwarms returns the arguments of choosePlan. It contacts the current context only if that can matter.
func (u *upRun) findSwarms(ctx context.Context) (named, current *swarmView, err error) {
	if m := u.firstManager(); m != nil {
		named = &swarmView{api: m.api}
		if err := named.refresh(ctx); err != nil {
			return nil, nil, errorOn(m.name(), err)
		}
	}

	areAllMembers := named != nil && !slices.ContainsFunc(u.machines, (*machine).isBare)
	if u.isNew || u.isForCloud || areAllMembers {
		return named, nil, nil
	}

	current, err = currentSwarm(ctx, u.cli)
	return named, current, err
}

// firstManager returns the first machine that is a manager now, or nil.
func (u *upRun) firstManager() *machine {
	if i := slices.IndexFunc(u.machines, func(m *machine) bool { return m.membership.ControlAvailable }); i >= 0 {
		return u.machines[i]
	}

	return nil
}

// review prints what is planned for a machine and returns what stands in the way.
func (u *upRun) review(m *machine) error {
	if !m.isBare() {
		n := *u.swarm.node(m.facts.NodeID)
		u.report(m, "%s, already a %s", nodeName(n), n.Spec.Role)
		if m.role != "" && m.role != n.Spec.Role {
			return fmt.Errorf("up changes no node's role; run: shoal node update --role %s %s", m.role, nodeName(n))
		}
		if m.wantsOtherAddr() {
			u.report(m, "keeps its address %s; for another, it must leave the swarm", m.membership.NodeAddr)
		}

		return nil
	}

	role := string(m.joinsAs)
	if m.seemsBehindNAT {
		role += ", behind NAT"
	}

	u.report(m, "%s, %s, %s: new %s", m.hostname, m.facts.System, m.arch, role)
	if err := u.checkNAT(m); err != nil {
		return err
	}
	if _, err := splitProblems(m.problems(), u.force); err != nil || !m.needsInstall(u.source.version) {
		return err
	}
	if isDowngrade(m.facts.Version, u.source.version) {
		return fmt.Errorf("it runs %s, which is newer than %s; use a newer client", m.facts.Version, u.source.version)
	}

	_, err := u.source.read(m.arch, m.facts.Format)
	return err
}

// printWarnings prints each warning once, since machines from one image tend to share them.
func (u *upRun) printWarnings() {
	names := map[string][]string{}
	for _, m := range u.machines {
		warnings, _ := splitProblems(m.problems(), u.force)
		for _, warning := range warnings {
			names[warning] = append(names[warning], m.name())
		}
	}

	for _, warning := range slices.Sorted(maps.Keys(names)) {
		fmt.Fprintf(u.cli.Err(), "WARNING for %s:\n    %s\n", strings.Join(names[warning], ", "), warning)
	}
}

func (u *upRun) install(ctx context.Context) error {
	if slices.ContainsFunc(u.machines, func(m *machine) bool { return m.needsInstall(u.source.version) }) {
		fmt.Fprintln(u.cli.Out(), "Installing Shoal", u.source.version)
	}

	defer u.printWarnings() // those of the installation's own checks
	return u.forEach(func(m *machine) error { return m.install(ctx, u.source) })
}

// formSwarm adds one machine at a time, since Raft changes its members that way.
func (u *upRun) formSwarm(ctx context.Context) error {
	if u.swarm == nil {
		m := founder(u.machines)
		if err := u.foundSwarm(ctx, m); err != nil {
			return errorOn(m.name(), err)
		}

		u.swarm, u.created = &swarmView{api: m.api}, true
		if err := u.waitReady(ctx, m); err != nil {
			return err
		}

		u.report(m, "created the swarm at %s", m.membership.NodeAddr)
	}

	if err := u.settleNAT(ctx); err != nil {
		return err
	}

	for _, m := range u.machines {
		if err := u.addMachine(ctx, m); err != nil {
			return err
		}
	}

	return nil
}

// addMachine joins the machine unless it is a member, and waits until it is ready.
func (u *upRun) addMachine(ctx context.Context, m *machine) error {
	if m.isBare() {
		if err := m.ensureJoined(ctx, u.swarm); err != nil {
			return errorOn(m.name(), u.adviseOnJoin(err))
		}

		u.report(m, "joined as a %s", m.joinsAs)
	}

	return u.waitReady(ctx, m)
}

func (u *upRun) waitReady(ctx context.Context, m *machine) error {
	err := setup.Poll(ctx, defaultStartTimeout, func(ctx context.Context) error {
		return u.swarm.checkReady(ctx, m.facts.NodeID)
	})
	if err != nil {
		return errorOn(m.name(), fmt.Errorf("%w\nrun there: shoal doctor", err))
	}

	return nil
}

// finish describes the swarm and makes it the current context's.
func (u *upRun) finish(ctx context.Context) error {
	if u.isForCloud {
		return nil
	}

	u.reportAsDocker()

	out := u.cli.Out()
	managers := len(u.swarm.managers())
	fmt.Fprintf(out, "The swarm has %s and %s. %s\n",
		text.Count(managers, "manager"), text.Count(len(u.swarm.nodes)-managers, "worker"), describeTolerance(managers))
	warnOfAbsent(u.cli.Err(), u.swarm.nodes)

	isOlder := func(n swarm.Node) bool { return isDowngrade(u.source.version, nodeVersion(n)) }
	if slices.ContainsFunc(u.swarm.nodes, isOlder) {
		fmt.Fprintf(out, "Some nodes are older than %s. Run: shoal upgrade\n", u.source.version)
	}

	isNewer := func(n swarm.Node) bool { return isDowngrade(nodeVersion(n), u.source.version) }
	if slices.ContainsFunc(u.swarm.nodes, isNewer) {
		fmt.Fprintf(out, "Some nodes are newer than %s.\nGet a newer client, and run: shoal upgrade\n", u.source.version)
	}

	if u.restore.IsDrill() { // the next deploy must still reach the real swarm
		fmt.Fprintf(out, "Your commands stay where they were.\nFor the drill: shoal -H %s\n", u.firstManager().url())
		return nil
	}

	if u.swarm.context != "" {
		if u.name != "" && u.name != u.swarm.context {
			fmt.Fprintf(u.cli.Err(), "WARNING: --name is unused: the swarm has the context %q\n", u.swarm.context)
		}

		return nil
	}

	if t := u.firstManager().target; t.user != "root" {
		stopSharing(ctx, t)
	}
	return u.switchContext(u.firstManager().target)
}

func describeTolerance(managers int) string {
	if managers < wantedManagers {
		return "It cannot spare a manager."
	}

	return fmt.Sprintf("It can lose %s.", text.Count((managers-1)/2, "manager"))
}

// progress returns how far each machine is known to have come.
func (u *upRun) progress() *progress {
	var p progress
	for _, m := range u.machines {
		switch {
		case !m.isBare():
			p.done = append(p.done, "join "+m.name())
		case m.needsInstall(u.source.version):
			p.pending = append(p.pending, "install and join "+m.name())
		default:
			p.done = append(p.done, "install "+m.name())
			p.pending = append(p.pending, "join "+m.name())
		}
	}

	return &p
}
