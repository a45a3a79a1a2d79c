package passwords

import (
	"cmp"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// change says that a password has had a value from some time on.
type change struct {
	at    time.Time
	value digest
}

// ListEarlier returns the periods in which a service that writes to the volume had another password than it has now.
// Data from such a period may lock the service's clients out.
//
// The evidence is the stack's revisions and the secrets' versions. So a variable's change is forgotten once all
// revisions from before it are gone.
func ListEarlier(snap *store.Snapshot, v *cluster.Volume) (periods cluster.EarlierPasswords) {
	for s := range store.List[*cluster.Service](snap) {
		if !writesTo(s, v) {
			continue
		}

		present := readPasswords(snap, s.SpecInForce())
		if len(present) == 0 {
			continue
		}

		deployed := listDeployedChanges(snap, s)
		for p, value := range present {
			changes := slices.Concat(deployed[p], listVersions(snap, s, p))
			for _, period := range findOtherValues(changes, change{s.UpdatedAt, value}) {
				period.Service, period.Stack, period.Name = s.Spec.Name, s.Spec.Labels[cluster.LabelStack], p.String()
				periods = append(periods, period)
			}
		}
	}

	slices.SortStableFunc(periods, func(a, b cluster.EarlierPassword) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Name, b.Name))
	})
	return periods
}

// listDeployedChanges returns the values that the revisions have given a service. A service without revisions
// remembers only its previous spec.
func listDeployedChanges(snap *store.Snapshot, s *cluster.Service) map[password][]change {
	changes := map[password][]change{}
	add := func(at time.Time, values map[password]digest) {
		for p, value := range values {
			changes[p] = append(changes[p], change{at, value})
		}
	}

	stack := cmp.Or(snap.StackOf(s), &cluster.Stack{})
	for _, config := range snap.Revisions(s.Spec.Labels[cluster.LabelStack]) {
		outcome := stack.FindOutcome(cluster.RevisionNumber(&config.Spec))
		if outcome.WentBack && !slices.Contains(outcome.Stayed, s.Spec.Name) {
			continue
		}

		revision, _ := cluster.ParseRevision(&config.Spec) // a damaged revision is no evidence
		if spec, isPart := revision.Services[s.Spec.Name]; isPart {
			add(config.CreatedAt, readPasswords(snap, &spec))
		}
	}

	if len(changes) == 0 {
		add(s.CreatedAt, readPasswords(snap, s.PreviousSpec))
	}
	return changes
}

// listVersions returns the values that a secret has had, and none for a variable. A rotation makes no revision.
func listVersions(snap *store.Snapshot, s *cluster.Service, p password) (changes []change) {
	if !p.isSecret {
		return nil
	}

	hasFirst := false
	for secret := range store.List[*cluster.Secret](snap) {
		if secret.MatchesName(p.name, secret.Spec.Name) {
			changes = append(changes, change{secret.CreatedAt, readSecret(snap, secret.ID)})
			hasFirst = hasFirst || secret.VersionNumber() == 1
		}
	}

	// A secret from a file has probably had its first value in an earlier swarm too, but a generated secret cannot
	// have. A generated value outlasts `stack rm` in the stack's variables, so it can be older than its secret.
	variables := snap.Variables(s.Spec.Labels[cluster.LabelStack], false)
	generated, isGenerated := variables.Secrets[p.name]
	switch {
	case !hasFirst:
		return append(changes, change{})
	case isGenerated:
		return append(changes, change{}, change{variables.CreatedAt, digestOf(generated)})
	}
	return changes
}

// findOtherValues returns the periods in which a password did not have its present value. The first of the changes
// also counts for all earlier times. present.at is the latest time at which the service can have got that value.
func findOtherValues(changes []change, present change) (periods []cluster.EarlierPassword) {
	slices.SortStableFunc(changes, func(a, b change) int { return a.at.Compare(b.at) })
	changes = append(changes, present)
	changes[0].at = time.Time{}

	for i, c := range changes[:len(changes)-1] {
		if until := changes[i+1].at; c.value != present.value && until.After(c.at) {
			periods = append(periods, cluster.EarlierPassword{From: c.at, Until: until})
		}
	}
	return periods
}
