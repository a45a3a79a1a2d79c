package control_test

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/control/tagcheck"
)

const (
	shopGrants = `"HostPaths":["/srv/shop:rw","/srv/geo:ro"]`
	readOnly   = `"ReadOnly":true`
	writable   = `"ReadOnly":false`
)

func newGrantSwarm(t *testing.T) *twoStacks {
	w := newTwoStacks(t)
	w.want(w.setPolicy(shopGrants), "")
	return w
}

func binding(source string, fields ...string) string {
	return onContainer(fmt.Sprintf(`"Mounts":[{"Type":"bind","Target":"/v","Source":%q,%s}]`,
		source, strings.Join(fields, ",")))
}

func withBindOptions(fields string) string { return `"BindOptions":{` + fields + `}` }

func (w *twoStacks) wantGrants(name, want string) {
	w.t.Helper()
	if got := w.storedService(name).Spec.TaskTemplate.ContainerSpec.Labels[cluster.LabelHostPaths]; got != want {
		w.t.Errorf("%s has the grants %q, want %q", name, got, want)
	}
}

// checkShell asks for anna's shell in a task that has the service's present template.
func (w *twoStacks) checkShell(name string) error {
	s, task := w.storedService(name), &cluster.Task{ServiceName: name}
	task.Labels, task.Spec = s.Spec.Labels, s.Spec.TaskTemplate
	anna, _ := roles.PersonFrom(w.anna)
	return anna.CheckShell(w.store.Snapshot(), task)
}

func TestWhichBindsAnOperatorMayHave(t *testing.T) {
	w := newGrantSwarm(t)
	const refused = "needs an admin: the bind mount of"

	for _, c := range []struct{ bind, grants, refusal string }{
		{binding("/etc/localtime", readOnly), "", ""},
		{binding("/etc//timezone", readOnly, withBindOptions(`"CreateMountpoint":true`)), "", ""},
		{binding("/etc/localtime", readOnly, withBindOptions(`"Propagation":"rslave"`)), "", ""},
		{binding("/etc/localtime", readOnly, withBindOptions(`"Propagation":"rshared"`)), "", refused},
		{binding("/etc/localtime", writable), "", "make it read-only with :ro"},
		{binding("/srv/shop/x/../../../etc/localtime", readOnly), "", refused},

		{binding("/srv/shop", writable), "/srv/shop:rw", ""},
		{binding("/srv/shop/", readOnly, withBindOptions(`"Propagation":"rprivate"`)), "/srv/shop:rw", ""},
		{binding("/srv/geo", readOnly), "/srv/geo:ro", ""},
		{binding("/srv/geo", writable), "", `'shoal policy set "shop*" --host-paths /srv/shop:rw,/srv/geo:rw'`},
		{binding("/srv/new", readOnly), "", "--host-paths /srv/shop:rw,/srv/geo:ro,/srv/new:ro'"},
		{binding("/srv/$(id)", readOnly), "", "see 'shoal policy set --help'"},
		{binding("/srv/geo", readOnly, withBindOptions(`"ReadOnlyNonRecursive":true`)), "", refused},
		{binding("/srv/shop", writable, withBindOptions(`"Propagation":"rslave"`)), "", refused},
		{binding("/srv/shop/sub", readOnly), "", refused},
		{binding("/srv/shop/link/..", readOnly), "", refused},
		{binding("/srv/shopping", readOnly), "", refused},
		{binding("/srv", readOnly), "", refused},
	} {
		w.wantOutcome(c.refusal, func() error { return w.deploy(w.anna, "shop_web", c.bind) })
		if c.refusal == "" {
			w.wantGrants("shop_web", c.grants)
			w.want(w.checkShell("shop_web"), "")
		}
	}

	// The label grants nothing, and cannot widen a grant.
	claiming := func(grant string) string { return onContainer(label(cluster.LabelHostPaths, grant)) }
	w.want(w.deploy(w.anna, "shop_web", binding("/srv/new", writable), claiming("/srv/new:rw")), refused)
	w.want(w.deploy(w.anna, "shop_web", binding("/srv/geo", readOnly), claiming("/srv/geo:rw,/srv:rw")), "")
	w.wantGrants("shop_web", "/srv/geo:ro")
}

func TestAWrongGrantChangesNothing(t *testing.T) {
	w := newGrantSwarm(t)
	w.want(w.PutPolicy(w.anna, shoalapi.PolicyRequest{PolicySpec: cluster.PolicySpec{Stacks: "x"}}), "admin role")

	for list, want := range map[string]string{
		`"/srv/a"`:                  "with :ro or :rw",
		`"srv:ro"`:                  "absolute path",
		`"none","/srv/a:ro"`:        "absolute path",
		`"/srv/a/..:ro"`:            "one exact path",
		`"/srv/*:ro"`:               "one exact path",
		`"/srv/{{.Node.ID}}:ro"`:    "one exact path",
		`"/:ro"`:                    "control of a node",
		`"/var/run/docker.sock:ro"`: "control of a node",
		`"/var/lib:ro"`:             "control of a node",
		`"/a:ro","/a/:rw"`:          "both read-only and writable",
		`"/a:rw","/a/b:ro"`:         "writable",
		`"/srv/shop/a:ro"`:          "below the writable /srv/shop of policy shop*",
		`"/srv:rw"`:                 "contains the path /srv/shop of policy shop*",
	} {
		w.wantOutcome(want, func() error { return w.setPolicy(`"Stacks":"bank","HostPaths":[` + list + `]`) })
	}

	w.want(w.setPolicy(`"Stacks":"bank","HostPaths":["/srv:ro","/srv/shop:ro","/srv/geo/a:rw","/srv/shop2:rw"]`), "")
}

func TestAGrantRestartsNothing(t *testing.T) {
	w := newTwoStacks(t)
	bind := binding("/srv/shop", writable)
	w.want(w.deploy(w.root, "shop_web", bind), "")

	w.want(w.setPolicy(shopGrants), "")
	w.wantGrants("shop_web", "")
	w.wantOutside("shop_web", "it lacks the policy's mount options")
	w.want(w.checkShell("shop_web"), "from before its grant")

	w.want(w.deploy(w.anna, "shop_web", bind, onContainer(`"Image":"app:2"`)), "")
	w.want(w.checkShell("shop_web"), "")
	w.want(w.rollBack(w.anna, "shop_web"), "")
	w.wantGrants("shop_web", "/srv/shop:rw")
}

func TestAWithdrawnGrant(t *testing.T) {
	for name, withdraw := range map[string]func(*twoStacks) error{
		"none":      func(w *twoStacks) error { return w.setPolicy(`"HostPaths":["none"]`) },
		"read-only": func(w *twoStacks) error { return w.setPolicy(`"HostPaths":["/srv/shop:ro"]`) },
		"no policy": func(w *twoStacks) error { return w.RemovePolicy(w.root, "shop*") },
	} {
		t.Run(name, func(t *testing.T) {
			w := newGrantSwarm(t)
			bind := binding("/srv/shop", writable)
			w.want(w.deploy(w.anna, "shop_web", bind, followingTag), "")
			w.want(withdraw(w), "")

			w.want(w.checkShell("shop_web"), "bind mount")
			w.want(w.deploy(w.anna, "shop_web", bind, followingTag), "bind mount") // it would drop the label
			w.want(w.scaleTo("shop_web", 2), "")
			w.wantGrants("shop_web", "/srv/shop:rw")

			w.wantOutcome("writable /srv/shop of service shop_web", func() error {
				return w.setPolicy(`"Stacks":"bank","HostPaths":["/srv/shop/a:ro"]`)
			})

			s := cluster.ShallowCopy(w.storedService("shop_web"))
			s.UpdateStatus = nil
			w.put(store.PutState(s))
			found := []tagcheck.Finding{{Service: s, Digest: "sha256:" + strings.Repeat("7", 64)}}
			w.want(stack.New(w.Control).FollowTags(t.Context(), found), "")
			if got := w.storedService("shop_web").TagStatus().Newer; got != found[0].Digest {
				t.Errorf("got the newer image %q, want %s noted and not taken", got, found[0].Digest)
			}

			w.want(w.deploy(w.root, "shop_web"), "")
			w.want(w.deploy(w.anna, "shop_web", scaledTo(1), onContainer(`"Image":"app:2"`)), "")
		})
	}
}
