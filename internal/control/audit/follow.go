package audit

import (
	"reflect"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// describeFollow names a change of a stack's following by its command.
func describeFollow(e store.Event) (action, detail string) {
	old, _ := e.Old.(*cluster.Follow)
	f, _ := e.New.(*cluster.Follow)
	switch {
	case f == nil:
		return "unfollow", old.Spec.Source()
	case old != nil && reflect.DeepEqual(old.Spec, f.Spec) && reflect.DeepEqual(old.Owner, f.Owner):
		if f.Status.AllowOnce != "" {
			return "sync", "allowing " + f.Status.AllowOnce + ", " + f.Spec.Source()
		}
		return "sync", f.Spec.Source()
	case f.Spec.Unfenced:
		return "follow", "unfenced, " + f.Spec.Source()
	}
	return "follow", f.Spec.Source()
}
