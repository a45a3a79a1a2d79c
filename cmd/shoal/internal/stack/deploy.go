package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/docker/cli/cli/command"
	servicecli "github.com/docker/cli/cli/command/service"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/compose"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

// addFileOptions adds --profile to cmd. The function it returns reads the flags that select Compose files.
func addFileOptions(cmd *cobra.Command, cli command.Cli) func() compose.Options {
	profiles := cmd.Flags().StringArray("profile", nil, `Also include the services of this profile ("*" for all)`)
	addBundleFlag(cmd, cli.In())
	return func() compose.Options {
		files, _ := cmd.Flags().GetStringSlice("compose-file")
		opts := compose.Options{
			Files:             files,
			Stdin:             cli.In(),
			Profiles:          *profiles,
			Env:               compose.Environment(),
			SkipInterpolation: isSet(cmd.Flags(), "skip-interpolation"),
			Build:             isSet(cmd.Flags(), "build"),
		}
		if b := bundleOf(cmd); b != nil {
			opts = b.Options()
		}

		opts.IsDeployed = func(service string) bool {
			_, err := cli.Client().ServiceInspect(cmd.Context(), service, client.ServiceInspectOptions{})
			return err == nil
		}
		return opts
	}
}

// isSet reports whether a boolean flag exists and is true.
func isSet(flags *pflag.FlagSet, name string) bool {
	on, _ := flags.GetBool(name)
	return on
}

// replaceConfig makes `stack config` read its files as a deploy does.
func replaceConfig(config *cobra.Command, cli command.Cli) {
	options := addFileOptions(config, cli)
	config.RunE = func(*cobra.Command, []string) error { return compose.PrintConfig(options(), cli.Out(), cli.Err()) }
}

// replaceDeploy implements `stack deploy` with docker/cli's flags and output, for a stack from [compose.Load]. It
// does a dry run first, so that a refused deploy changes nothing. Docker leaves such a deploy half applied.
func replaceDeploy(deploy *cobra.Command, cli *dryrun.Cli) {
	options := addFileOptions(deploy, cli)
	deploy.Flags().Bool(acceptFlag, false, "Also change values that an older client misread")
	deploy.Flags().Bool("build", false, "Also build the services that name an image")
	deploy.Flags().Bool("no-cache", false, "Build anew, without the cache")
	deploy.Flags().Bool("pull", false, "Take newer images, also as the base of builds")
	addCommandFlags(deploy.Flags())
	deploy.RunE = func(cmd *cobra.Command, args []string) error {
		if strings.Trim(args[0], " \t\r\n\"'") == "" {
			return fmt.Errorf("invalid stack name: %q", args[0])
		}

		resolve, _ := cmd.Flags().GetString("resolve-image")
		if !slices.Contains([]string{"always", "changed", "never"}, resolve) {
			return fmt.Errorf("invalid option %s for flag --resolve-image", resolve)
		}

		stack, err := compose.Load(args[0], options(), cli.Err())
		if err != nil {
			return err
		}

		d := &deployment{
			cli:      cli,
			flags:    cmd.Flags(),
			stack:    stack,
			progress: progress.New(cli.Out(), cli.Err()),
			isDryRun: cli.InDryRun(),
			isBundle: bundleOf(cmd) != nil,
			notes:    map[string][]string{},
			former:   sync.OnceValue(stack.Former),
		}
		if err := d.prepare(cmd.Context()); err != nil {
			return err
		}

		apply := func(cmd *cobra.Command, _ []string) error { return d.apply(cmd.Context()) }
		if !cli.InDryRun() {
			if err := cli.Preflight(cmd, args, apply); err != nil {
				return err
			}
		}

		warnAboutOldVolumes(cmd.Context(), cli.Cli, stack) // a dry run's copy has no volumes
		if !cmd.Flags().Changed("detach") {
			fmt.Fprintln(cli.Err(), "Since --detach=false was not specified, tasks will be created in the background.")
			fmt.Fprintln(cli.Err(), "In a future release, --detach=false will become the default.")
		}

		if cli.InDryRun() {
			return apply(cmd, args)
		}

		files := readDeployedFiles(cmd)
		err = daemon.Finish(cmd.Context(), cli, func(ctx context.Context) error { return d.applyAndRecord(ctx, files) })
		if err != nil {
			return err
		}

		return d.wait(cmd.Context())
	}
}

// deployment applies a stack to the swarm, or to a dry run's copy.
type deployment struct {
	cli      command.Cli
	flags    *pflag.FlagSet
	stack    *compose.Stack
	progress *progress.Printer

	isDryRun       bool // nothing may be built or sent
	isBundle       bool // the files come from the console: this host's disk and programs are out of bounds
	changesReading bool // the stack exists, and --reading gives it another

	notes  map[string][]string // see note
	inputs []func() []string   // each lists files and folders whose change makes --watch deploy again
	binds  bindChoices         // what becomes of the relative binds

	former  func() *compose.Stack
	current map[string]swarm.Service // the stack's services before the deploy, by name
	ids     []string                 // of the services that the deploy has created or updated
}

// note adds a sentence to the plan, below the service with the given full name, if that is created or updated.
func (d *deployment) note(service, format string, args ...any) {
	d.notes[service] = append(d.notes[service], fmt.Sprintf(format, args...))
}

// prepare checks the stack against what is deployed, and then completes it with what only the client can make. It
// changes no service.
func (d *deployment) prepare(ctx context.Context) error {
	for _, step := range []func(context.Context) error{
		d.checkDeployed, d.planCopies, d.runSecretCommands, d.buildImages, d.sendCopies,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}

	return nil
}

// applyAndRecord applies the stack and saves a revision. If the stack exists but has no revisions, its state before
// the deploy is saved first.
func (d *deployment) applyAndRecord(ctx context.Context, files []compose.File) error {
	api, name := d.cli.Client(), d.stack.Name

	// If the stack cannot be read, apply reports the error.
	var corrected []string
	services, _ := listServices(ctx, api, name)
	if all, err := listRevisions(ctx, api, name); len(all) > 0 {
		corrected = all[len(all)-1].Corrected
	} else if err == nil && len(services) > 0 {
		if err := saveRevision(ctx, api, name, revision{}); err != nil {
			return err
		}
	}

	if err := d.apply(ctx); err != nil {
		return err
	}

	for _, spec := range d.stack.Services {
		corrected = append(corrected, spec.Name)
	}

	return saveRevision(ctx, api, name, revision{Files: files, Corrected: corrected})
}

// wait waits for the deployed services, unless the deploy is detached.
func (d *deployment) wait(ctx context.Context) error {
	if isSet(d.flags, "detach") {
		return nil
	}

	var errs []error
	for _, id := range d.ids {
		if err := servicecli.WaitOnService(ctx, d.cli, id, isSet(d.flags, "quiet")); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", id, err))
		}
		if ctx.Err() != nil {
			break
		}
	}

	return errors.Join(errs...)
}

// checkDeployed reads the stack's services, and refuses changes that would harm their data.
func (d *deployment) checkDeployed(ctx context.Context) error {
	info, err := d.cli.Client().Info(ctx, client.InfoOptions{})
	if err != nil {
		return err
	}
	if !info.Info.Swarm.ControlAvailable {
		return errors.New(`this node is not a swarm manager. ` +
			`Use "shoal swarm init" or "shoal swarm join" to connect this node to swarm and try again`)
	}

	d.current, err = listServices(ctx, d.cli.Client(), d.stack.Name)
	if err != nil {
		return err
	}
	if err := d.checkCorrections(ctx); err != nil {
		return err
	}

	return checkVolumes(d.current, d.stack.Services)
}

func (d *deployment) apply(ctx context.Context) error {
	for _, step := range []func(context.Context) error{
		d.checkExternalNetworks, d.pruneServices, d.createNetworks, d.storeSecrets, d.storeConfigs, d.deployServices,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}

	return nil
}

func (d *deployment) checkExternalNetworks(ctx context.Context) error {
	for _, name := range d.stack.ExternalNetworks {
		if !container.NetworkMode(name).IsUserDefined() {
			continue // every node has it
		}

		found, err := d.cli.Client().NetworkInspect(ctx, name, client.NetworkInspectOptions{})
		if errdefs.IsNotFound(err) {
			return fmt.Errorf("network %q is declared as external, but could not be found. "+
				"You need to create a swarm-scoped network before the stack is deployed", name)
		}
		if err != nil {
			return err
		}
		if scope := found.Network.Scope; scope != "swarm" {
			return fmt.Errorf("network %q is declared as external, but it is not in the right scope: %q instead of %q",
				name, scope, "swarm")
		}
	}

	return nil
}

func (d *deployment) pruneServices(ctx context.Context) error {
	if !isSet(d.flags, "prune") {
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(d.current)) {
		if slices.ContainsFunc(d.stack.Services, func(s swarm.ServiceSpec) bool { return s.Name == name }) {
			continue
		}

		fmt.Fprintln(d.cli.Out(), "Removing service", name)
		_, err := d.cli.Client().ServiceRemove(ctx, d.current[name].ID, client.ServiceRemoveOptions{})
		if err != nil && !errdefs.IsNotFound(err) {
			return failedTo("remove service", name, err)
		}
	}

	return nil
}

// failedTo words err, unless it is nil, as Docker's deploy does.
func failedTo(action, name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("failed to %s %s: %w", action, name, err)
}

func (d *deployment) createNetworks(ctx context.Context) error {
	existing, err := d.cli.Client().NetworkList(ctx, client.NetworkListOptions{Filters: stackFilter(d.stack.Name)})
	if err != nil {
		return err
	}

	missing := maps.Clone(d.stack.Networks)
	for _, n := range existing.Items {
		if want, ok := missing[n.Name]; ok {
			d.warnAboutNetwork(n.Network, want)
		}

		delete(missing, n.Name)
	}

	for _, name := range slices.Sorted(maps.Keys(missing)) {
		fmt.Fprintln(d.cli.Out(), "Creating network", name)
		if _, err := d.cli.Client().NetworkCreate(ctx, name, missing[name]); err != nil {
			return failedTo("create network", name, err)
		}
	}

	return nil
}

// warnAboutNetwork names the settings that an existing network keeps, although the files give others.
func (d *deployment) warnAboutNetwork(n network.Network, want client.NetworkCreateOptions) {
	for _, setting := range []struct {
		key        string
		have, want bool
	}{
		{"enable_ipv6", n.EnableIPv6, *cmp.Or(want.EnableIPv6, &n.EnableIPv6)},
		{"internal", n.Internal, want.Internal},
		{"attachable", n.Attachable, want.Attachable},
	} {
		if setting.have != setting.want {
			fmt.Fprintf(d.cli.Err(), "WARNING: network %s keeps %s: %t, which cannot change in place: "+
				"give the network a new name\n", n.Name, setting.key, setting.have)
		}
	}
}

func (d *deployment) storeSecrets(ctx context.Context) error {
	api := d.cli.Client()
	for _, spec := range d.stack.Secrets {
		action := "update secret"
		old, err := api.SecretInspect(ctx, spec.Name, client.SecretInspectOptions{})
		if err == nil {
			update := client.SecretUpdateOptions{Version: old.Secret.Version, Spec: spec}
			_, err = api.SecretUpdate(ctx, old.Secret.ID, update)
			latest, _ := api.SecretInspect(ctx, spec.Name, client.SecretInspectOptions{}) // only for the message
			if err == nil && latest.Secret.ID != "" && latest.Secret.ID != old.Secret.ID {
				fmt.Fprintln(d.cli.Out(), "Rotating secret", spec.Name)
			}
		} else if errdefs.IsNotFound(err) {
			action = "create secret"
			fmt.Fprintln(d.cli.Out(), "Creating secret", spec.Name)
			_, err = api.SecretCreate(ctx, client.SecretCreateOptions{Spec: spec})
		}
		if err != nil {
			return failedTo(action, spec.Name, err)
		}
	}

	return nil
}

func (d *deployment) storeConfigs(ctx context.Context) error {
	api := d.cli.Client()
	for _, spec := range d.stack.Configs {
		action := "update config"
		old, err := api.ConfigInspect(ctx, spec.Name, client.ConfigInspectOptions{})
		if err == nil {
			update := client.ConfigUpdateOptions{Version: old.Config.Version, Spec: spec}
			_, err = api.ConfigUpdate(ctx, old.Config.ID, update)
			latest, _ := api.ConfigInspect(ctx, spec.Name, client.ConfigInspectOptions{}) // only for the message
			if err == nil && latest.Config.ID != "" && latest.Config.ID != old.Config.ID {
				fmt.Fprintln(d.cli.Out(), "Rotating config", spec.Name)
			}
		} else if errdefs.IsNotFound(err) {
			action = "create config"
			fmt.Fprintln(d.cli.Out(), "Creating config", spec.Name)
			_, err = api.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: spec})
		}
		if err != nil {
			return failedTo(action, spec.Name, err)
		}
	}

	return nil
}

func (d *deployment) deployServices(ctx context.Context) error {
	specs, err := d.stack.ResolveServices(ctx, d.cli.Client())
	if err != nil {
		return err
	}

	// Rotating a secret or config may have updated services.
	d.current, err = listServices(ctx, d.cli.Client(), d.stack.Name)
	if err != nil {
		return err
	}

	d.ids = make([]string, len(specs))
	for i, spec := range specs {
		d.ids[i], err = d.deployService(ctx, spec)
		if err != nil {
			return err
		}
	}

	return nil
}

// deployService creates or updates a service and returns its ID.
func (d *deployment) deployService(ctx context.Context, spec swarm.ServiceSpec) (id string, err error) {
	daemon.AddProxies(d.cli, spec.TaskTemplate.ContainerSpec)
	auth := ""
	if isSet(d.flags, "with-registry-auth") {
		auth, err = command.RetrieveAuthTokenFromImage(d.cli.ConfigFile(), spec.TaskTemplate.ContainerSpec.Image)
		if err != nil {
			return "", err
		}
	}

	query := d.chooseImage(ctx, &spec, auth)
	old, exists := d.current[spec.Name]
	if !exists {
		fmt.Fprintln(d.cli.Out(), "Creating service", spec.Name)
		create := client.ServiceCreateOptions{Spec: spec, EncodedRegistryAuth: auth, QueryRegistry: query}
		created, err := d.cli.Client().ServiceCreate(ctx, create)
		for _, warning := range created.Warnings {
			if !strings.HasPrefix(warning, "image ") { // Docker does not mention a missing digest here
				fmt.Fprintln(d.cli.Err(), warning)
			}
		}

		return created.ID, failedTo("create service", spec.Name, err)
	}

	fmt.Fprintf(d.cli.Out(), "Updating service %s (id: %s)\n", spec.Name, old.ID)
	spec.TaskTemplate.ForceUpdate = old.Spec.TaskTemplate.ForceUpdate
	updated, err := d.cli.Client().ServiceUpdate(ctx, old.ID, client.ServiceUpdateOptions{
		Version:             old.Version,
		Spec:                spec,
		EncodedRegistryAuth: auth,
		QueryRegistry:       query,
	})
	for _, warning := range updated.Warnings {
		fmt.Fprintln(d.cli.Err(), warning)
	}

	return old.ID, failedTo("update service", spec.Name, err)
}

// chooseImage applies --resolve-image to spec. It reports whether the API client should still query the registry.
func (d *deployment) chooseImage(ctx context.Context, spec *swarm.ServiceSpec, auth string) (query bool) {
	c, old := spec.TaskTemplate.ContainerSpec, d.current[spec.Name].Spec
	switch resolve, _ := d.flags.GetString("resolve-image"); {
	case cluster.IsSwarmImage(c.Image): // no registry knows it
		return false
	case resolve != "always" && old.Labels[convert.LabelImage] == c.Image:
		c.Image = old.TaskTemplate.ContainerSpec.Image // keep the digest
		placement, deployed := spec.TaskTemplate.Placement, old.TaskTemplate.Placement
		if resolve == "changed" && len(placement.Platforms) == 0 && deployed != nil && strings.Contains(c.Image, "@") {
			placement.Platforms = deployed.Platforms // they came with the digest; losing them would replace the tasks
		}
		return false
	case resolve == "never":
		return false
	case len(spec.TaskTemplate.Placement.Platforms) == 0:
		return true
	}

	// The API client would replace the file's platform with all those of the image.
	named, err := reference.ParseNormalizedNamed(c.Image)
	if _, pinned := named.(reference.Digested); err != nil || pinned {
		return false
	}

	c.Image = reference.FamiliarString(reference.TagNameOnly(named))
	options := client.DistributionInspectOptions{EncodedRegistryAuth: auth}
	found, err := d.cli.Client().DistributionInspect(ctx, c.Image, options)
	if err != nil {
		fmt.Fprintf(d.cli.Err(), "WARNING: image %s is not pinned to a digest: %v\n", c.Image, err)
		return false
	}

	c.Image += "@" + found.Descriptor.Digest.String()
	return false
}
