package rollout

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/control/losses"
)

// AccessDigest returns a hash of the settings that decide who can reach a service, and what the service can reach.
func AccessDigest(spec *swarm.ServiceSpec) string {
	var settings []string
	for key, value := range spec.Labels {
		if isRouteLabel(key) || isPortLabel(key) || key == cluster.LabelEgress {
			settings = append(settings, key+"="+value)
		}
	}

	// Clients may sort the ports and fill in their defaults with any update.
	for _, p := range cluster.PortsOf(spec) {
		protocol, mode := cmp.Or(p.Protocol, "tcp"), cmp.Or(p.PublishMode, swarm.PortConfigPublishModeIngress)
		settings = append(settings, fmt.Sprintf("%d:%d/%s %s", p.PublishedPort, p.TargetPort, protocol, mode))
	}

	slices.Sort(settings)
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%q", settings)))
}

func isPortLabel(key string) bool {
	return losses.IsPortRestriction(key) || key == cluster.LabelBalancer
}

func isRouteLabel(key string) bool {
	return key == labels.HTTP || key == labels.Edge || strings.HasPrefix(strings.ToLower(key), "traefik.")
}

// hasChangedAccess reports whether another command has changed a service's access settings during the rollout.
func hasChangedAccess(c *cluster.ServiceChange, current *swarm.ServiceSpec) bool {
	return c.AccessDigest != "" && c.AccessDigest != AccessDigest(current)
}

// FindChangedAccess returns the trouble of a rollout that would overwrite ports, routes or an egress list that another
// command has changed, or nil. A mix of both versions would be one that nobody has asked for.
func (v *View) FindChangedAccess() *Trouble {
	for _, c := range v.work() {
		s := v.services[c.Name]
		if s == nil || !hasChangedAccess(c, &s.Spec) || AccessDigest(&s.Spec) == AccessDigest(c.Spec) {
			continue
		}

		// No service is at fault, so this one too gives up a template that it has only for its hooks or canaries.
		reason := "the ports, routes or egress list of service " + c.Name + " were changed by another command"
		return &Trouble{State: cluster.RevisionSuperseded, Reason: reason}
	}
	return nil
}

// KeepChangedAccess gives back, the spec to which a service returns before its change is complete, the access labels
// that another command has put into its current spec.
func KeepChangedAccess(c *cluster.ServiceChange, back, current *swarm.ServiceSpec) {
	if !hasChangedAccess(c, current) {
		return
	}

	losses.CopyLabels(back, current, isPortLabel)
	losses.CopyLabels(back, current, isRouteLabel)

	// Unlike its ports and routes, the revision's egress list is part of the interim spec.
	if current.Labels[cluster.LabelEgress] != c.Spec.Labels[cluster.LabelEgress] {
		losses.CopyLabels(back, current, func(key string) bool { return key == cluster.LabelEgress })
	}
}
