package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/text"
)

// IdleRestriction is a label that would restrict a service if it were not misspelled or misplaced. With only a warning,
// the service would start open.
type IdleRestriction struct {
	Key   string
	Place LabelPlace
	// Meant is the label of [LabelTable] that the user has meant, without a port.
	Meant string
}

// String describes the mistake and its solution.
func (r IdleRestriction) String() string {
	advice := fmt.Sprintf("put %s on %s", r.Meant, OnService)
	if strings.ContainsAny(r.Key, ": ") {
		advice += ", and in a list write NAME=VALUE"
	}
	return fmt.Sprintf("label %.80q would close nothing: %s", r.Key, advice)
}

// ListIdleRestrictions returns those of a service and of its containers.
func ListIdleRestrictions(spec *swarm.ServiceSpec) []IdleRestriction {
	containers := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	return slices.Concat(
		FindIdleRestrictions(spec.Labels, OnService, spec.Labels),
		FindIdleRestrictions(containers.Labels, OnContainer, spec.Labels))
}

// FindIdleRestrictions returns those among the labels of one place. inForce holds the labels of the service, which may
// have the same restriction in the right form too.
func FindIdleRestrictions(labels map[string]string, place LabelPlace, inForce map[string]string) []IdleRestriction {
	var found []IdleRestriction
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		m := writtenLabel.FindStringSubmatch(strings.ToLower(key))
		if m == nil || !isOwnPrefix(m[1]) || (place == OnService && PartOf(key) != 0) {
			continue
		}

		row := findMeantLabel(m[2])
		value := strings.Trim(m[3]+labels[key], ` "'`)
		if row.closesMore(value, inForce[row.Name]) {
			found = append(found, IdleRestriction{key, place, row.Name})
		}
	}
	return found
}

// FindFirewallLabels returns the labels of a standalone container that would limit its ports or its outbound access if
// it were a service.
func FindFirewallLabels(labels map[string]string) []IdleRestriction {
	open := map[string]string{LabelPublishFrom: "any", LabelEgress: "any"}
	return slices.DeleteFunc(FindIdleRestrictions(labels, OnContainer, open), func(r IdleRestriction) bool {
		return !PartOf(r.Meant).Has(PortAccess | PartEgress)
	})
}

// CheckRestrictingLabels refuses a spec with an [IdleRestriction], unless the service has had it before: such a service
// must stay scalable. old is nil for a new service, and for a deploy.
func CheckRestrictingLabels(spec, old *swarm.ServiceSpec) error {
	var had []IdleRestriction
	if old != nil {
		had = ListIdleRestrictions(old)
	}

	for _, r := range ListIdleRestrictions(spec) {
		if !slices.Contains(had, r) {
			return invalidArgument("service %s: %s", spec.Name, r)
		}
	}
	return nil
}

// writtenLabel splits a key in lower case into its first word, its name without ports, and the value of a list
// entry "NAME: VALUE", which is all key.
var writtenLabel = regexp.MustCompile(`^[ "']*([a-z]+)[^a-z]([^\d: ]+)[^: ]*:?(.*)$`)

// keepLetters returns s without the characters other than a to z.
func keepLetters(s string) string {
	return string(slices.DeleteFunc([]byte(s), func(c byte) bool { return c < 'a' || c > 'z' }))
}

// isOwnPrefix reports whether a word is "shoal" but for a slip, and not another word such as "shop".
func isOwnPrefix(word string) bool {
	own := strings.TrimSuffix(labelPrefix, ".")
	return len(word) >= len(own)-1 && text.IsNear(word, own) && strings.Trim(word, own) == ""
}

// findMeantLabel returns the row that a name after [labelPrefix] stands for, or the zero value. It searches all labels,
// so that a slip in a harmless label does not count for a restricting label with a similar name.
func findMeantLabel(name string) LabelInfo {
	name = keepLetters(name)
	rows := map[string]LabelInfo{}
	var longestStart, byLastWord LabelInfo
	for _, group := range LabelTable() {
		for _, row := range group.Labels {
			if strings.HasSuffix(row.Name, LabelPortPlaceholder) {
				continue
			}

			letters := keepLetters(strings.TrimPrefix(row.Name, labelPrefix))
			rows[letters] = row
			if strings.HasPrefix(name, letters) && len(row.Name) > len(longestStart.Name) {
				longestStart = row // as in shoal.egress.allow
			}

			lastWord := row.Name[strings.LastIndex(row.Name, "."):]
			if row.Part != 0 && name == keepLetters(lastWord) {
				byLastWord = row // as in shoal.sign-in
			}
		}
	}

	nearest := text.Nearest(name, slices.Sorted(maps.Keys(rows)))
	switch {
	case byLastWord.Name != "":
		return byLastWord
	case text.IsNear(name, nearest):
		return rows[nearest]
	}
	return longestStart
}

// closesMore reports whether the label would close something with this value that the value in force leaves open.
func (l *LabelInfo) closesMore(value, inForce string) bool {
	switch {
	case value != "" && value == inForce:
		return false
	case l.Part.Has(PortAccess | PartEgress): // the value may be invalid, so it cannot be judged
		return true
	case l.Part.Has(PartRouteSwitches):
		return stopsOptingOut(value, inForce)
	case l.Widens != nil:
		return l.Widens(cmp.Or(value, "true"), inForce)
	}
	return false
}
