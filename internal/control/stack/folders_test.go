package stack_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
)

func TestAnOperatorReachesOnlyTheFoldersOfTheirStack(t *testing.T) {
	w := newTwoStacks(t)
	w.want(w.deploy(w.root, "bank_files", onTask(`"ContainerSpec":{"Image":"app",
		"Mounts":[{"Type":"volume","Source":"shop_files-taken","Target":"/t"}]}`)), "")

	for _, c := range []struct{ stack, volume, action, want string }{
		{"shop", "shop_files-data", "pull", "<nil>"},
		{"bank", "bank_files-data", "state", "operator:bank"},
		{"shop", "bank_files-data", "pull", "holds no ./ mount of stack shop"},
		{"shop", "shop_db", "push", "holds no ./ mount of stack shop"},
		{"shop", "shop_files-taken", "pull", "need an admin"},
		{"shop", "shop_files-new", "upload", "cannot take a folder"},
		{"shop", "shop_db", "write", "<nil>"},
		{"shop", "shop_db@1", "read", "<nil>"},
		{"shop", "shop_db@1", "write", "read-only"},
		{"shop", "shop_files-data@1", "push", "read-only"},
		{"shop", "shop_files-taken@1", "read", "need an admin"},
		{"shop", "bank_db", "list", "need an admin"},
		{shoalapi.NoStack, "shop_db", "list", "may not"},
	} {
		err := w.AllowFolderUse(w.vera, c.stack, shoalapi.FolderUse{Volume: c.volume, NodeID: "unknown", Action: c.action})
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s of %s: got %v, want %q", c.action, c.volume, err, c.want)
		}
	}

	for grant, want := range map[cluster.Grant]bool{"operator:shop": true, "viewer:shop": false} {
		reader := roles.Person{Name: "reader", Grants: []cluster.Grant{grant}}
		entries := audit.List(w.store.Snapshot(), reader, cluster.AuditQuery{})
		if got := slices.ContainsFunc(entries, func(a *cluster.Audit) bool { return a.Action == "write" }); got != want {
			t.Errorf("%s sees which file was written: got %t, want %t", grant, got, want)
		}
	}
}

func TestTheFolderOfAnAdminOnlyServiceNeedsAnAdmin(t *testing.T) {
	w := newTwoStacks(t)
	w.want(w.deploy(w.root, "shop_vpn", onContainer(`"Image":"app","CapabilityAdd":["CAP_NET_ADMIN"],
		"Mounts":[{"Type":"volume","Source":"shop_files-conf","Target":"/t"}]`)), "")

	stack := &cluster.Stack{ID: "shop"}
	stack.Project.Folders = []cluster.Folder{{Path: "conf", Volume: "shop_files-conf", Subpath: "."}}
	w.put(store.Create(stack))

	ignored := shoalapi.IgnoredFiles{Paths: []string{"conf/up.sh"}}
	w.want(w.AllowFolderUse(w.anna, "shop", shoalapi.FolderUse{Volume: "shop_files-conf", Action: "push"}), "need an admin")
	w.want(w.IgnoreFiles(w.anna, "shop", ignored), "need an admin")
	w.want(w.IgnoreFiles(w.root, "shop", ignored), "")
}

func TestAFolderHasOneStackAndAStackOneFolder(t *testing.T) {
	remote := cluster.ProjectOrigin{Remotes: []string{"git.test/shop"}}
	first := cluster.Project{Host: "laptop", Dir: "/a/s", DirID: "1"}
	renamed := cluster.Project{Host: "laptop", Dir: "/a/t", DirID: "1"}
	elsewhere := cluster.Project{Host: "laptop", Dir: "/b/s", DirID: "2"}

	for name, c := range map[string]struct {
		stack              string
		project            cluster.Project
		isNamed, isInClone bool
		want               string
	}{
		"the same folder":            {stack: "s", project: first},
		"it gets a name":             {"t", first, true, false, "add -p s"},
		"it is renamed":              {"t", renamed, false, false, "add -p s"},
		"it is renamed and named":    {"t", renamed, true, false, "add -p s"},
		"another folder of its name": {"s", elsewhere, false, false, "was deployed from /a/s"},
		"that one names the stack":   {stack: "s", project: elsewhere, isNamed: true},
		"that one is a clone":        {stack: "s", project: elsewhere, isInClone: true},
		"a clone of another name":    {"t", elsewhere, false, true, "add -p s"},
		"a clone with its own name":  {"t", elsewhere, true, true, ""},
		"another project":            {stack: "t", project: elsewhere},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				submission := func(stack string, p cluster.Project) shoalapi.Submission {
					volume := stack + "_files-data"
					p.Mounted, p.Signature = []string{"data"}, p.DirID
					p.Folders = []cluster.Folder{{Path: "data", Volume: volume, Subpath: "."}}

					s := stackOf(part("web", 1, mounting(volume), func(spec *swarm.ServiceSpec) {
						spec.Name, spec.Labels[cluster.LabelStack] = stack+"_web", stack
					}))
					s.Project, s.Inputs = &p, &cluster.Inputs{}
					if c.isInClone {
						p.Origin, s.Inputs.Origin = remote, remote
					}
					return s
				}
				r.submitAll(submission("s", first))

				second := submission(c.stack, c.project)
				second.IsNamedAfterFolder = !c.isNamed
				_, err := r.stacks.SubmitStack(r.Context(), c.stack, second)
				if want := cmp.Or(c.want, "<nil>"); !strings.Contains(fmt.Sprint(err), want) {
					r.Errorf("got the error %v, want %q", err, want)
				}
			})
		})
	}
}

func TestNoStackGetsTheStaleFolderOfAnother(t *testing.T) {
	for name, c := range map[string]struct {
		bind, localID, host string
		isFirst             bool
		want                string
	}{
		"the folder":            {bind: "/a/s/data", want: "mounts /a/s/data"},
		"a part of it":          {bind: "/a/s/data/db", want: "mounts /a/s/data/db"},
		"its project":           {bind: "/a/s", want: "mounts /a/s,"},
		"a bind that was first": {bind: "/a/s/data", isFirst: true, want: "mounts /a/s/data"},
		"more than the project": {bind: "/a"},
		"beside it":             {bind: "/a/s/conf"},
		"a laptop's project":    {bind: "/a/s/data", host: "laptop"},
		"a moved folder":        {localID: "7", want: "the data of /a/s/data"},
		"another folder":        {localID: "8"},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				submission := func(stack, localID string, m mount.Mount) shoalapi.Submission {
					s := stackOf(part("web", 1, func(spec *swarm.ServiceSpec) {
						spec.Name, spec.Labels[cluster.LabelStack] = stack+"_web", stack
						spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{m}
					}))
					if localID != "" {
						node := slices.Collect(store.List[*cluster.Node](r.Store.Snapshot()))[0]
						host := cmp.Or(c.host, node.Description.Hostname)
						s.Project = &cluster.Project{Host: host, Dir: "/a/" + stack}
						s.Project.Folders = []cluster.Folder{{Path: "data", Volume: m.Source, LocalID: localID}}
					}
					return s
				}

				volume := mount.Mount{Type: mount.TypeVolume, Source: "s_files-data", Target: "/d"}
				other := mount.Mount{Type: mount.TypeBind, Source: c.bind, Target: "/d", ReadOnly: true}
				if c.bind == "" {
					other = mount.Mount{Type: mount.TypeVolume, Source: "t_files-data", Target: "/d"}
				}

				var err error
				if c.isFirst {
					if _, err := r.stacks.SubmitStack(r.Context(), "t", submission("t", "", other)); err != nil {
						r.Fatal(err)
					}
					r.pass()
					_, err = r.stacks.SubmitStack(r.Context(), "s", submission("s", "7", volume))
				} else {
					r.submitAll(submission("s", "7", volume))
					_, err = r.stacks.SubmitStack(r.Context(), "t", submission("t", c.localID, other))
				}
				if want := cmp.Or(c.want, "<nil>"); !strings.Contains(fmt.Sprint(err), want) {
					r.Errorf("got the error %v, want %q", err, want)
				}
			})
		})
	}
}
