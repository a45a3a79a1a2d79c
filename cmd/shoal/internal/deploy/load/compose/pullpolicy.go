package compose

import (
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/timespec"
)

// readPullPolicy reads when a service looks for a newer image. A policy with an interval becomes the label for that.
func (a *adapter) readPullPolicy(name string) {
	policies := a.takeKey(name, "pull_policy")
	if len(policies) == 0 {
		return
	}

	var image string
	hasLabel := false
	for s := range a.definitions(name) {
		hasLabel = hasLabel || hasEntry(mappingAt(s, "deploy")["labels"], cluster.LabelImageCheck)
		if s["image"] != nil {
			image = a.text(s["image"])
		}
	}

	policy := a.text(policies[len(policies)-1])
	section := &Build{IsIgnored: true}
	if i := slices.IndexFunc(a.builds, func(b *Build) bool { return b.Service == name }); i >= 0 {
		section = a.builds[i]
	}
	section.PullPolicy = policy

	isBuilt := !section.IsIgnored
	mayPull := isBuilt && a.IsComposeMode && section.NamesRegistryImage()
	interval, isPeriodic := pullInterval(policy)
	ignore := func(consequence string) { a.warnIgnored(consequence, "services", name, "pull_policy") }
	switch _, err := timespec.Duration(interval); {
	case a.IsComposeMode && (policy == "missing" || policy == "if_not_present"),
		isBuilt && section.ForbidsPull(): // as a deploy does anyway
	case mayPull && policy == "always": // the deploy obeys it
	case a.IsComposeMode && !isBuilt && policy == "always":
		a.extrasOf(name).pullsAlways = true
	case !isPeriodic:
		ignore(
			"only daily, weekly and every_… turn on automatic image updates; for a newer image now, deploy with --pull")
	case hasLabel:
		ignore("the label " + cluster.LabelImageCheck + " decides")
	case !a.IsComposeMode:
		ignore(fmt.Sprintf("set %s=%s under deploy.labels, or %s", cluster.LabelImageCheck, interval, switchMode))
	case err != nil:
		a.refuse(fmt.Sprintf("services.%s.pull_policy: %q has no interval: write one as in every_12h", name, policy),
			name, "pull_policy")
	case isBuilt && !mayPull:
		ignore("the image is built: deploy with --pull for a newer base")
	case strings.Contains(image, "@"):
		ignore("the image is pinned to a digest")
	case mayPull:
		section.CheckInterval = interval
	default:
		a.setLabel(name, cluster.LabelImageCheck, interval)
	}
}

// PullsAlways reports whether a service that is not built has `pull_policy: always`.
func (s *Stack) PullsAlways(service string) bool { return s.adapter.extrasOf(service).pullsAlways }

// pullInterval returns the interval of a pull policy, if it is of a kind that has one.
func pullInterval(policy string) (interval string, ok bool) {
	switch policy {
	case "daily":
		return "24h", true
	case "weekly":
		return "168h", true
	}
	return strings.CutPrefix(policy, "every_")
}

// NamesRegistryImage reports whether the section's service has an `image` that a registry may have.
func (b *Build) NamesRegistryImage() bool { return b.Image != "" && !cluster.IsSwarmImage(b.Image) }

// ForbidsPull reports whether the service's pull_policy keeps it from the registry's image.
func (b *Build) ForbidsPull() bool { return b.PullPolicy == "build" || b.PullPolicy == "never" }

// PrefersPull reports whether the service's pull_policy asks for the registry's image, if that exists.
func (b *Build) PrefersPull() bool {
	_, isPeriodic := pullInterval(b.PullPolicy)
	return isPeriodic || slices.Contains([]string{"always", "missing", "if_not_present"}, b.PullPolicy)
}
