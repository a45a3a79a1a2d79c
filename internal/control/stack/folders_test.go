package stack_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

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
