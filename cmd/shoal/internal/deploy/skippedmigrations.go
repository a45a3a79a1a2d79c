package deploy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// findSkippedMigrations returns, for each chosen service, the services with the same code whose migrations the deploy
// leaves out. All names are those of the files. The stack must still have all its services.
func findSkippedMigrations(stack *compose.Stack, chosen []string) map[string][]string {
	origins := map[string]string{} // of each service's code: an image, or a build context
	var migrating []string
	for _, spec := range stack.Services {
		name := strings.TrimPrefix(spec.Name, stack.Name+"_")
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

	for _, b := range stack.Builds() {
		if b.IsIgnored {
			continue
		}
		for _, user := range build.Users(stack, b) {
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
func warnOfSkippedMigrations(
	out *output.Printer, stack *compose.Stack, before deployed.Stack, skipped map[string][]string,
) {
	prefix := stack.Name + "_"
	for _, spec := range stack.Services {
		name := strings.TrimPrefix(spec.Name, prefix)
		image := cluster.ImageOf(&spec)
		hasCode := func(service string) bool { return runsImage(before.Services[prefix+service], image) }

		behind := slices.DeleteFunc(slices.Clone(skipped[name]), hasCode)
		if len(behind) > 0 && !hasCode(name) {
			fmt.Fprintf(out.Err(), "WARNING: %s gets a new image, but the migrations of %s do not run in this deploy. "+
				"If the new code needs them, run 'shoal deploy %s %[1]s'\n", name, text.List(behind), strings.Join(behind, " "))
		}
	}
}

// runsImage reports whether a deployed service has the image. Built images of two services differ in name, so a digest
// decides if there is one.
func runsImage(service swarm.Service, image string) bool {
	if service.ID == "" {
		return false
	}

	deployedName, deployedDigest, _ := strings.Cut(cluster.ImageOf(&service.Spec), "@")
	if _, digest, isPinned := strings.Cut(image, "@"); isPinned {
		return digest == deployedDigest
	}
	return cluster.ImageName(image) == cluster.ImageName(deployedName)
}
