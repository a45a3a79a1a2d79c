package stack

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// checkKeysSurvive refuses a removal that keeps the stack's data, but deletes secrets or variables whose files the
// folder lacks. The data may need them, as a database needs its password. Without a folder it only warns.
func (p *project) checkKeysSurvive(ctx context.Context, isAllowed bool) error {
	state, _ := deploy.Inspect(ctx, p.cli, p.name) // the removal reports a swarm that does not answer
	latest, _ := deployed.Revision(ctx, p.cli.Client(), p.name, deployed.Latest(state).Number)
	if !slices.ContainsFunc(slices.Collect(maps.Values(latest.Services)), keepsData) {
		return nil
	}

	stored, _ := deploy.VariableStore{Cli: p.cli, Stack: p.name}.Fetch(ctx, false) // an older swarm stores none
	lost, err := p.listSecretsWithoutFile(ctx, stored)
	if err != nil {
		return err
	}
	for _, file := range p.listMissingEnvFiles(latest.Variables, state.Source, stored) {
		lost = append(lost, "the variables of "+file)
	}
	if len(lost) == 0 {
		return nil
	}

	loss := fmt.Sprintf("removing stack %s deletes values whose files are not here:\n  %s\n"+
		"Its volumes stay, and their data may need these values.", p.name, strings.Join(lost, "\n  "))
	if isAllowed || !p.hasFolder() {
		fmt.Fprintln(p.cli.Err(), "WARNING:", loss)
		return nil
	}
	return fmt.Errorf("%s Nothing was removed.\n"+
		"Restore the files, if need be from a running container, or add --allow %s", loss, shoalapi.AllowSecrets)
}

// keepsData reports whether a service can write to a named volume or to a host's folder.
func keepsData(spec swarm.ServiceSpec) bool {
	c := spec.TaskTemplate.ContainerSpec
	return c != nil && slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool {
		return !m.ReadOnly && m.Source != "" && (m.Type == mount.TypeVolume || m.Type == mount.TypeBind)
	})
}

// listSecretsWithoutFile describes the stack's secrets that a deploy from here could not create again.
func (p *project) listSecretsWithoutFile(ctx context.Context, stored shoalapi.Variables) (lost []string, _ error) {
	outline := p.readOutline(ctx)
	if len(outline.Keys("services")) == 0 { // without its .env, a project may be unreadable
		outline, _ = p.readDeployedOutline(ctx) // the removal reports that error
	}

	files := outline.SecretFiles(p.name)
	secrets, err := p.cli.Client().SecretList(ctx, client.SecretListOptions{Filters: deployed.Filter(p.name)})
	for _, s := range secrets.Items {
		file, hasFile := files[s.Spec.Name]
		if hasFile && !slices.Contains(stored.GeneratedSecrets, s.Spec.Name) && p.lacksFile(file) {
			lost = append(lost, fmt.Sprintf("secret %s (%s)", s.Spec.Name, file))
		}
	}

	slices.Sort(lost)
	return lost, err
}

// listMissingEnvFiles returns the missing files that have given a revision values which the swarm does not store. use
// may be nil.
func (p *project) listMissingEnvFiles(
	use *cluster.VariableUse,
	source shoalapi.StackSource,
	stored shoalapi.Variables,
) (files []string) {
	if use == nil {
		return nil
	}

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
