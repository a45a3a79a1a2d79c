package compose

import (
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/timespec"
)

// readPullPolicy turns a policy that looks for a newer image from time to time into the label that does so.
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
	isBuilt := slices.ContainsFunc(a.builds, func(b *Build) bool { return b.Service == name && !b.IsIgnored })
	interval, isPeriodic := pullInterval(policy)
	ignore := func(consequence string) { a.warnIgnored(consequence, "services", name, "pull_policy") }
	switch _, err := timespec.Duration(interval); {
	case a.Behavior.ObeysComposeKeys && (policy == "missing" || policy == "if_not_present"),
		isBuilt && (policy == "build" || policy == "never"): // as a deploy does anyway
	case !isPeriodic:
		ignore(
			"only daily, weekly and every_… turn on automatic image updates; for a newer image now, deploy with --pull")
	case hasLabel:
		ignore("the label " + cluster.LabelImageCheck + " decides")
	case !a.Behavior.ObeysComposeKeys:
		ignore(fmt.Sprintf("set %s=%s under deploy.labels, or %s", cluster.LabelImageCheck, interval, switchReading))
	case err != nil:
		a.refuse(fmt.Sprintf("services.%s.pull_policy: %q has no interval: write one as in every_12h", name, policy),
			name, "pull_policy")
	case a.isBuilt(name):
		ignore("the image is built: deploy with --pull for a newer base")
	case strings.Contains(image, "@"):
		ignore("the image is pinned to a digest")
	default:
		a.setLabel(name, cluster.LabelImageCheck, interval)
	}
}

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
