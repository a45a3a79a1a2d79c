package stack

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/amend"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// A removal keeps a stack's data, which may need a key, as a database needs its password. A deploy works without the
// file of a deployed secret, so the swarm may have the only copy. `compose down` and `stack rm` therefore keep the
// secrets whose files they do not find, and those that were rotated, with their earlier versions. Variables exist only
// in the services' specs, and cannot be kept.

// lastCopies holds the values of a stack with data that a deploy from the project's folder could not supply again.
type lastCopies struct {
	// secrets have no file here. rotated ones have a value that no deploy has supplied, and replaced has their earlier
	// versions: a rotation does not change the key with which the data is encrypted.
	secrets, rotated, replaced []swarm.Secret
	// variables describes the others, such as "the variables of .env".
	variables []string
}

// maxVersionsSize is the read limit for a list of versions, in bytes.
const maxVersionsSize = 16 << 20

// keysCheckedKey marks the context of `compose down`, which has dealt with the keys before it delegates to `stack rm`.
type keysCheckedKey struct{}

// keepKeysFirst makes `stack rm` keep the secrets that may have no other copy. Scripts rely on its exit code, so it
// only warns of lost variables, and asks on a terminal.
func keepKeysFirst(rm *cobra.Command, cli *dryrun.Cli) {
	run := rm.RunE
	rm.RunE = func(cmd *cobra.Command, args []string) error {
		outer := cmd.Context()
		if outer.Value(keysCheckedKey{}) != nil {
			return run(cmd, args)
		}

		var all lastCopies
		for _, stack := range args {
			last, err := askAboutLastCopies(outer, cli, stack)
			if err != nil {
				return err
			}
			all.secrets = append(all.secrets, last.secrets...)
			all.rotated = append(all.rotated, last.rotated...)
			all.replaced = append(all.replaced, last.replaced...)
		}

		cmd.SetContext(all.keepSecrets(outer, cli))
		defer cmd.SetContext(outer)
		return run(cmd, args)
	}
}

// askAboutLastCopies returns the last copies for `stack rm`, unless the user declines to lose variables.
func askAboutLastCopies(ctx context.Context, cli *dryrun.Cli, stack string) (lastCopies, error) {
	p := &project{cli: cli, name: stack}
	files := compose.Options{Stdin: cli.In(), Env: compose.Environment()}
	if name, err := compose.FindProject(&files, ""); err == nil && name == stack {
		p.files = files
	}
	if p.hasFolder() && deploy.CheckOrigin(ctx, cli, stack, files.Files[0]) != nil {
		p.files = compose.Options{}
	}

	// With Swarm's meaning, secrets end with their stack. Only a file that is plainly missing is a reason to differ.
	last, err := p.findLastCopies(ctx, func(spec swarm.ServiceSpec) bool {
		return keepsData(spec) && (p.hasFolder() || cluster.IsComposeMode(spec.Labels))
	})
	if err != nil || len(last.variables) == 0 {
		return last, err
	}

	fmt.Fprintln(cli.Err(), "WARNING:", last.describeLoss(stack))
	if ask := askAboutLosses(cli); ask == nil || !p.hasFolder() || cli.InDryRun() {
		return last, nil
	}
	return last, prompt.Confirm(ctx, cli, "Remove it anyway?", "nothing was removed")
}

// checkKeysSurvive returns the last copies for `compose down`, and refuses to lose variables. Without a folder it
// only warns.
func (p *project) checkKeysSurvive(ctx context.Context, isAllowed bool) (lastCopies, error) {
	last, err := p.findLastCopies(ctx, keepsData)
	if err != nil || len(last.variables) == 0 {
		return last, err
	}

	if isAllowed || !p.hasFolder() {
		fmt.Fprintln(p.cli.Err(), "WARNING:", last.describeLoss(p.name))
		return last, nil
	}
	return last, fmt.Errorf("%s Nothing was removed.\n"+
		"Restore the files, if need be from a running container, or add --allow %s",
		last.describeLoss(p.name), shoalapi.AllowSecrets)
}

func (l lastCopies) describeLoss(stack string) string {
	return fmt.Sprintf("removing stack %s deletes values whose files are not here:\n  %s\n"+
		"Its volumes stay, and their data may need these values.", stack, strings.Join(l.variables, "\n  "))
}

// keepSecrets names the secrets, and returns a context in which docker/cli's `stack rm` leaves them alone.
func (l lastCopies) keepSecrets(ctx context.Context, cli *dryrun.Cli) context.Context {
	var ids []string
	keep := func(secrets []swarm.Secret, reason string) {
		for _, s := range secrets {
			if !slices.Contains(ids, s.ID) {
				ids = append(ids, s.ID)
				fmt.Fprintf(cli.Out(), "Keeping secret %s: %s, and the data may need it.\n"+
					"  To delete it: shoal secret rm %[1]s\n", s.Spec.Name, reason)
			}
		}
	}

	keep(l.rotated, "it was rotated")
	keep(l.replaced, "a rotation has replaced it")
	keep(l.secrets, "its file is not here")
	return amend.WithHidden(ctx, ids)
}

// listKeptSecrets returns the secrets of the project's files that an earlier removal has left for the stack's data.
func (p *project) listKeptSecrets(ctx context.Context) ([]swarm.Secret, error) {
	own, _ := p.readOutline(ctx).SplitObjects(p.name, "secrets")
	secrets, err := p.cli.Client().SecretList(ctx, client.SecretListOptions{Filters: deployed.Filter(p.name)})
	return slices.DeleteFunc(secrets.Items, func(s swarm.Secret) bool { return !slices.Contains(own, s.Spec.Name) }), err
}

// describeKeptSecrets returns the lines that precede the question whether to delete them.
func describeKeptSecrets(kept []swarm.Secret) (lines string) {
	for _, s := range kept {
		lines += "This deletes secret " + s.Spec.Name + ".\n"
	}
	return lines
}

func (p *project) deleteSecrets(ctx context.Context, kept []swarm.Secret) error {
	for _, s := range kept {
		fmt.Fprintln(p.cli.Out(), "Removing secret", s.Spec.Name)
		if _, err := p.cli.Client().SecretRemove(ctx, s.ID, client.SecretRemoveOptions{}); err != nil {
			return fmt.Errorf("secret %s: %w", s.Spec.Name, err)
		}
	}
	return nil
}

// findLastCopies returns the rotated secrets of any stack with data, since Docker has no rotation that a script could
// rely on. It returns the other values only if needsKeys is true for a service.
func (p *project) findLastCopies(ctx context.Context, needsKeys func(swarm.ServiceSpec) bool) (lastCopies, error) {
	last, err := p.findValuesWithoutFile(ctx, needsKeys)
	if err == nil {
		last.rotated, last.replaced, err = p.listRotatedSecrets(ctx)
	}
	return last, err
}

// listRotatedSecrets also returns their earlier versions, and nothing for a stack without data.
func (p *project) listRotatedSecrets(ctx context.Context) (rotated, replaced []swarm.Secret, _ error) {
	if mayHaveData, err := p.mayHaveData(ctx); err != nil || !mayHaveData {
		return nil, nil, err
	}

	secrets, err := p.cli.Client().SecretList(ctx, client.SecretListOptions{Filters: deployed.Filter(p.name)})
	if err != nil {
		return nil, nil, err
	}

	stored, _ := deploy.VariableStore{Cli: p.cli, Stack: p.name}.Fetch(ctx, false) // none after an error
	for _, s := range secrets.Items {
		var versions []shoalapi.FileVersion
		path := shoalapi.PathSecretVersions.For(s.ID)
		_, err := daemon.DoJSON(ctx, p.cli, http.MethodGet, path, maxVersionsSize, &versions)
		if err != nil && !errdefs.IsNotFound(err) {
			return nil, nil, fmt.Errorf("secret %s: %w", s.Spec.Name, err)
		}

		latest := slices.IndexFunc(versions, func(v shoalapi.FileVersion) bool { return v.Rotated })
		switch {
		case latest < 0:
		case versions[latest].ID != s.ID:
			replaced = append(replaced, s)
		case len(versions) > 1 || !slices.Contains(stored.GeneratedSecrets, s.Spec.Name):
			// The swarm keeps a generated value by itself, but earlier versions last only as long as their secret.
			rotated = append(rotated, s)
		}
	}
	return rotated, replaced, nil
}

// mayHaveData reports whether a service keeps data, or did so in the latest revision. Docker's client leaves no
// revision, and `compose rm` no service. Without either, an earlier removal may have left the secrets for the data.
func (p *project) mayHaveData(ctx context.Context) (bool, error) {
	services, err := deployed.Services(ctx, p.cli.Client(), p.name)
	if err != nil {
		return false, err
	}
	for _, s := range services {
		if keepsData(s.Spec) {
			return true, nil
		}
	}

	revisions, err := deployed.Revisions(ctx, p.cli.Client(), p.name)
	if len(revisions) == 0 {
		return len(services) == 0, err
	}
	latest, _ := cluster.ParseRevision(&revisions[len(revisions)-1].Spec) // findValuesWithoutFile reports damage
	return slices.ContainsFunc(slices.Collect(maps.Values(latest.Services)), keepsData), nil
}

// findValuesWithoutFile returns nothing if needsKeys is false for all services of the latest revision.
func (p *project) findValuesWithoutFile(
	ctx context.Context, needsKeys func(swarm.ServiceSpec) bool,
) (lastCopies, error) {
	revisions, err := deployed.Revisions(ctx, p.cli.Client(), p.name)
	if err != nil {
		return lastCopies{}, err
	}
	if len(revisions) == 0 {
		return p.findKeptWithoutFile(ctx)
	}

	var last lastCopies
	config := &revisions[len(revisions)-1].Spec
	latest, err := cluster.ParseRevision(config)
	if err != nil { // a damaged revision must not make the removal impossible
		number := cluster.RevisionNumber(config)
		last.variables = []string{fmt.Sprintf("perhaps those of revision %d, which cannot be read", number)}
	} else if !slices.ContainsFunc(slices.Collect(maps.Values(latest.Services)), needsKeys) {
		return last, nil
	}

	stored, _ := deploy.VariableStore{Cli: p.cli, Stack: p.name}.Fetch(ctx, false) // none after an error
	if latest.Variables != nil {
		state, err := deploy.Inspect(ctx, p.cli, p.name)
		if err != nil {
			return last, err
		}
		for _, file := range p.listMissingEnvFiles(latest.Variables, state.Source, stored) {
			last.variables = append(last.variables, "the variables of "+file)
		}
	}

	last.secrets, err = p.listSecretsWithoutFile(ctx, stored)
	return last, err
}

// findKeptWithoutFile returns the secrets that an earlier removal has kept, and whose files are still not at hand.
func (p *project) findKeptWithoutFile(ctx context.Context) (last lastCopies, _ error) {
	if exists, err := p.isDeployed(ctx); err != nil || exists {
		return last, err
	}

	stored, _ := deploy.VariableStore{Cli: p.cli, Stack: p.name}.Fetch(ctx, false) // none after an error
	if p.hasFolder() {
		secrets, err := p.listSecretsWithoutFile(ctx, stored)
		return lastCopies{secrets: secrets}, err
	}

	// Every removal deletes the networks. So a stack that has one has only lost its services, and nothing was kept.
	networks, err := p.cli.Client().NetworkList(ctx, client.NetworkListOptions{Filters: deployed.Filter(p.name)})
	if err != nil || len(networks.Items) > 0 {
		return last, err
	}

	secrets, err := p.cli.Client().SecretList(ctx, client.SecretListOptions{Filters: deployed.Filter(p.name)})
	isGenerated := func(s swarm.Secret) bool { return slices.Contains(stored.GeneratedSecrets, s.Spec.Name) }
	return lastCopies{secrets: slices.DeleteFunc(secrets.Items, isGenerated)}, err
}

// keepsData reports whether a service can write to a named volume or to a host's folder.
func keepsData(spec swarm.ServiceSpec) bool {
	c := spec.TaskTemplate.ContainerSpec
	return c != nil && slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool {
		return !m.ReadOnly && m.Source != "" && (m.Type == mount.TypeVolume || m.Type == mount.TypeBind)
	})
}

// listSecretsWithoutFile returns the stack's secrets that a deploy from here could not create again.
func (p *project) listSecretsWithoutFile(ctx context.Context, stored shoalapi.Variables) ([]swarm.Secret, error) {
	deployedOutline, err := p.readDeployedOutline(ctx)
	if err != nil {
		return nil, err
	}

	// The folder's files have the last word, but without its .env a project may be unreadable.
	files := deployedOutline.SecretFiles(p.name)
	maps.Copy(files, p.readOutline(ctx).SecretFiles(p.name))

	secrets, err := p.cli.Client().SecretList(ctx, client.SecretListOptions{Filters: deployed.Filter(p.name)})
	return slices.DeleteFunc(secrets.Items, func(s swarm.Secret) bool {
		file, hasFile := files[s.Spec.Name]
		return !hasFile || slices.Contains(stored.GeneratedSecrets, s.Spec.Name) || !p.lacksFile(file)
	}), err
}

// listMissingEnvFiles returns the missing files that have given a revision values which the swarm does not store.
func (p *project) listMissingEnvFiles(
	use *cluster.VariableUse,
	source shoalapi.StackSource,
	stored shoalapi.Variables,
) (files []string) {
	shell := compose.Environment()
	for _, id := range use.Local {
		if _, isStored := stored.Find(id); isStored {
			continue
		}

		if slices.Contains(use.EnvFiles, id.File) {
			files = append(files, id.File)
		}
		if id.File == cluster.DotEnv && shell[id.Name] == "" && p.files.EnvFiles == nil {
			files = append(files, source.EnvFiles...)
		}
	}

	slices.Sort(files)
	return slices.DeleteFunc(slices.Compact(files), func(file string) bool { return !p.lacksFile(file) })
}

// lacksFile reports whether there is no file at a path, which may be relative to the project's folder.
func (p *project) lacksFile(path string) bool {
	if !p.hasFolder() {
		return true
	}

	path = filepath.FromSlash(path)
	if !filepath.IsAbs(path) {
		path = filepath.Join(filepath.Dir(p.files.Files[0]), path)
	}
	_, err := os.Stat(path)
	return os.IsNotExist(err)
}
