package roles

import (
	"cmp"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// checkFollow lets a stack's operators choose its repository. One that deploys as an admin they can only sync.
func (p Person) checkFollow(e store.Event) error {
	old, _ := e.Old.(*cluster.Follow)
	f, _ := e.New.(*cluster.Follow)
	stack := cmp.Or(f, old).ID
	if parent := cmp.Or(f, old).PreviewOf; parent != "" {
		return p.CheckPreviewer(parent)
	}
	if err := p.Check(Deploy, stack); err != nil {
		return err
	}

	isSync := old != nil && f != nil && sameEncoding(old.Spec, f.Spec) && sameEncoding(old.Owner, f.Owner)
	if !isSync && (old != nil && old.Spec.Unfenced || f != nil && f.Spec.Unfenced) {
		return denied("stack %s: only an admin may start, change or stop a Git deployment with --unfenced", stack)
	}
	if isSync && f.Spec.Unfenced && f.Status.AllowOnce != "" {
		return denied("stack %s deploys with --unfenced, so --allow requires the admin role", stack)
	}
	return nil
}
