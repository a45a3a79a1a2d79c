package audit

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

const (
	sameSettings = "same settings"
	loginDetail  = "registry login"
)

// addLoginChange notes in a service's entry that the login for its image has changed. If nothing else has, it adds one.
func addLoginChange(entries []cluster.Audit, snap *store.Snapshot, e store.Event) []cluster.Audit {
	s, ok := store.Get[*cluster.Service](snap, e.ID)
	if !ok || loginOf(s, e.Old) == loginOf(s, e.New) {
		return entries
	}

	name, stack := s.Subject()
	i := slices.IndexFunc(entries, func(a cluster.Audit) bool {
		return a.Object == cluster.KindService && a.Name == name
	})
	switch {
	case i < 0:
		return append(entries, cluster.Audit{
			Action: "update",
			Object: cluster.KindService,
			Name:   name,
			Stack:  stack,
			Detail: loginDetail,
		})
	case entries[i].Detail == "", entries[i].Detail == sameSettings:
		entries[i].Detail = loginDetail
	case entries[i].Action != "create":
		entries[i].Detail += ", " + loginDetail
	}
	return entries
}

func loginOf(s *cluster.Service, credentials cluster.Object) string {
	if c, ok := credentials.(*cluster.Credentials); ok {
		return c.Auth[cluster.Repository(cluster.ImageOf(&s.Spec))]
	}
	return ""
}
