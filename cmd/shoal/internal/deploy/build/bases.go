package build

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/internal/cluster"
)

// listContexts returns a job's additional contexts, and one for each FROM that names what the stack builds for another
// service.
func (p *Plan) listContexts(j *Job) map[string]compose.NamedContext {
	if j.IsRemote() {
		return j.section.Contexts
	}

	contexts, stack := map[string]compose.NamedContext{}, p.options.Stack
	for _, base := range j.folder.needs.bases {
		name := cluster.ImageName(base)
		if name == "" || name == cluster.ImageName(j.section.Image) { // its own name means the registry's image
			continue
		}

		for _, other := range slices.Backward(stack.Builds()) {
			if other != j.section && hasRecipe(other) && stack.IsImageOf(base, other) {
				contexts[compose.ContextName(base)] = compose.NamedContext{Service: other.Service}
			}
		}
	}

	maps.Copy(contexts, j.section.Contexts)
	return contexts
}

// hasRecipe reports whether a section has been read. That of a service which the deploy leaves out has.
func hasRecipe(b *compose.Build) bool { return b.Context != "" || b.Recipe.Remote != "" }

// addInputs gives a job what its contexts stand for. waiting names the services whose builds need this one.
func (p *Plan) addInputs(j *Job, waiting []string) (err error) {
	waiting = append(slices.Clip(waiting), j.section.Service)
	contexts, all, at := p.listContexts(j), p.options.Stack.Builds(), j.section.Position("additional_contexts")
	for _, name := range slices.Sorted(maps.Keys(contexts)) {
		c := contexts[name]
		i := slices.IndexFunc(all, func(b *compose.Build) bool { return b.Service == c.Service })
		switch {
		case c.Image != "":
			j.images[name] = c.Image
		case c.Service == "":
			j.inputs[name], err = p.newJob(j.section.CopyOnly(c), nil)
			if err == nil {
				j.inputs[name].title += "/" + name
			}
		case i < 0:
			err = errorAt(at, j.section, "service %s is not built: name its image with docker-image://", c.Service)
		case slices.Contains(waiting, c.Service):
			err = errorAt(at, j.section, "the builds need each other: %s -> %s", strings.Join(waiting, " -> "), c.Service)
		case !hasRecipe(all[i]):
			j.images[name] = all[i].Image
		default:
			j.inputs[name], err = p.newJob(all[i], waiting)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// withInputs returns the job and all that it needs, each after its inputs.
func (j *Job) withInputs() (all []*Job) {
	for _, name := range slices.Sorted(maps.Keys(j.inputs)) {
		all = append(all, j.inputs[name].withInputs()...)
	}
	return append(all, j)
}

// nameContexts returns a job's contexts, with a text for each input.
func (j *Job) nameContexts(describe func(input *Job) string) map[string]string {
	contexts := map[string]string{}
	for name, image := range j.images {
		contexts[name] = "docker-image://" + image
	}
	for name, input := range j.inputs {
		contexts[name] = describe(input)
	}
	return contexts
}

// adviseOnSwarmImage returns a solution if a build's failure is about an image of the swarm, and otherwise "". Builders
// cannot fetch such images.
func (j *Job) adviseOnSwarmImage(message, node string) string {
	if j.IsRemote() {
		return ""
	}

	images := j.folder.needs.images
	i := slices.IndexFunc(images, func(ref string) bool {
		return cluster.IsSwarmImage(ref) && strings.Contains(message, ref)
	})
	if i < 0 {
		return ""
	}

	return fmt.Sprintf("a build does not fetch %[1]s from the swarm: make it a stage of this Dockerfile; "+
		"an admin may instead run 'shoal --node %[2]s pull %[1]s' and build without --pull", images[i], node)
}
