package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// findSkippedMigrations returns, for each chosen service, the services with the same code whose migrations the deploy
// leaves out. All names are those of the files. The stack must still have all its services.
func (d *Deployment) findSkippedMigrations(chosen []string) map[string][]string {
	origins := map[string]string{} // of each service's code: an image, or a build context
	var migrating []string
	for _, spec := range d.stack.Services {
		name := strings.TrimPrefix(spec.Name, d.stack.Name+"_")
		origins[name] = cluster.ImageOf(&spec)
		if len(cluster.HooksOf(&spec.TaskTemplate, cluster.LabelPreStart)) > 0 {
			migrating = append(migrating, name)
		}

		dependencies, _ := cluster.ParseDependencies(spec.Labels) // Load has checked
		for _, dependency := range dependencies {
			if dependency.MustComplete() {
				migrating = append(migrating, dependency.Service)
			}
		}
	}

	for _, b := range d.stack.Builds() {
		if b.IsIgnored {
			continue
		}
		for _, user := range build.Users(d.stack, b) {
			origins[user] = cmp.Or(b.Context, b.Recipe.Remote)
		}
	}

	skipped := map[string][]string{}
	for _, other := range slices.Compact(slices.Sorted(slices.Values(migrating))) {
		for _, name := range chosen {
			if origins[name] == origins[other] && !slices.Contains(chosen, other) {
				skipped[name] = append(skipped[name], other)
			}
		}
	}
	return skipped
}

// warnOfSkippedMigrations names the services that would get new code ahead of its migrations. The images must have been
// built.
func (d *Deployment) warnOfSkippedMigrations(context.Context) error {
	prefix := d.stack.Name + "_"
	for _, spec := range d.stack.Services {
		name := strings.TrimPrefix(spec.Name, prefix)
		hasCode := func(service string) bool { return runsImage(d.current[prefix+service], cluster.ImageOf(&spec)) }

		behind := slices.DeleteFunc(slices.Clone(d.skippedMigrations[name]), hasCode)
		if len(behind) > 0 && !hasCode(name) {
			fmt.Fprintf(d.warnings, "WARNING: %s gets a new image, but the migrations of %s do not run in this deploy. "+
				"If the new code needs them, run 'shoal deploy %s %[1]s'\n", name, text.List(behind), strings.Join(behind, " "))
		}
	}
	return nil
}

// runsImage reports whether a deployed service has the image. Built images of two services differ in name, so a digest
// decides if there is one.
func runsImage(deployed swarm.Service, image string) bool {
	if deployed.ID == "" {
		return false
	}

	deployedName, deployedDigest, _ := strings.Cut(cluster.ImageOf(&deployed.Spec), "@")
	if _, digest, isPinned := strings.Cut(image, "@"); isPinned {
		return digest == deployedDigest
	}
	return cluster.ImageName(image) == cluster.ImageName(deployedName)
}
