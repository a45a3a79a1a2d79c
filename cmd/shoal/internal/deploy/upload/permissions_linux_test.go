package upload

import (
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/internal/cluster"
)

// stackWithModes returns a stack of 0.5 with one bind. entries are NAME=MODE, with names as for writeProject.
func stackWithModes(t *testing.T, entries, bind string, settings ...compose.Permission) Stack {
	var names, modes []string
	for entry := range strings.FieldsSeq("compose.yaml=644 " + entries) {
		name, mode, _ := strings.Cut(entry, "=")
		names, modes = append(names, name), append(modes, mode)
	}

	dir := writeProject(t, names...)
	for i, name := range names {
		mode, err := strconv.ParseUint(modes[i], 8, 9)
		check(t, err)
		check(t, os.Chmod(filepath.Join(dir, strings.TrimPrefix(name, "+")), fs.FileMode(mode)))
	}

	s := stackOf(dir, bind)
	s.Permissions = NewPermissions(settings, filepath.Join(dir, "compose.yaml"), false)
	return s
}

// listColumn returns one field of each line of listPacked.
func listColumn(t *testing.T, c Choice, column int) string {
	var fields []string
	for _, line := range listPacked(t, c) {
		fields = append(fields, strings.Fields(line)[column])
	}
	return strings.Join(fields, " ")
}

func TestModesOfACopy(t *testing.T) {
	for _, c := range []struct{ name, entries, want, warning string }{
		{"an untracked key", "x=600", "-rw-------", ""},
		{"a read-only key", "compose.yaml=600 x=400", "-r--------", ""},
		{"an open folder", "x/=777 x/a=666", "drwxrwxrwx -rw-rw-rw-", ""},
		{"a private folder", "x/=700 x/a=600", "drwx------ -rw-------", ""},
		{"a tracked key", "+x=600", "-rw-r--r--", `x-shoal-permissions: {"./x": {mode: "0600"}}`},
		{"a tracked open folder", "x/=777 +x/a=644 x/b=600", "drwxr-xr-x -rw-r--r-- -rw-------", `"0777"`},
		{"a clone under umask 077", "compose.yaml=600 x/=700 +x/a=600", "drwxr-xr-x -rw-r--r--", ""},
		{"a clone under umask 000", "compose.yaml=666 x/=777 +x/a=666", "drwxr-xr-x -rw-r--r--", ""},
		{"umask 077", "compose.yaml=600 x/=700 x/a=600 x/b.key=600", "drwxr-xr-x -rw-r--r-- -rw-------", ""},
		{"umask 027", "compose.yaml=640 x/=750 x/a=640", "drwxr-xr-x -rw-r--r--", ""},
		{"a site built under umask 077", "x/=700 x/a.html=600 x/b.png=600", "drwxr-xr-x -rw-r--r-- -rw-r--r--", ""},
		{"a private file in a site", "x/=755 x/a.html=644 x/b=600", "drwxr-xr-x -rw-r--r-- -rw-------", ""},
		{"a Windows drive", "compose.yaml=777 x/=777 x/a=777", "drwxr-xr-x -rwxr-xr-x", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			choice := planOne(t, stackWithModes(t, c.entries, "x:ro"))
			if got := listColumn(t, choice, 0); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
			if got := strings.Join(choice.Warnings, ""); !strings.Contains(got, c.warning) || c.warning == "" && got != "" {
				t.Errorf("got the warnings %q, want %q", got, c.warning)
			}
		})
	}
}

func TestOnlyUnusualPermissionsChangeTheHash(t *testing.T) {
	for entries, wantsChange := range map[string]bool{
		"x/=755 x/a=644": false, "x/=777 +x/a=600": false, "x/=777 x/a=644": true, "x/=755 x/a=600": true,
	} {
		s := stackWithModes(t, entries, "x:ro")
		hash := planOne(t, s).copied.sourceHash
		s.Permissions = NewPermissions(nil, "", true)
		if changes := hash != planOne(t, s).copied.sourceHash; changes != wantsChange {
			t.Errorf("%s: the hash changes: got %t, want %t", entries, changes, wantsChange)
		}
	}
}

func TestNearestSettingWins(t *testing.T) {
	c := planOne(t, stackWithModes(t, "x/=777 +x/a=644 +x/b=600", "x:ro",
		compose.Permission{Path: "x", Mode: new(fs.FileMode(0o770)), Owner: &compose.Owner{UID: 33, GID: 34}},
		compose.Permission{Path: "x/b", Mode: new(fs.FileMode(0o400))}))

	got := listColumn(t, c, 0) + " " + listColumn(t, c, 1) + strings.Join(c.Warnings, "")
	if want := "drwxrwx--- -rw-rw---- -r-------- 33:34 33:34 33:34"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestUntrackedFileKeepsAnotherOwner(t *testing.T) {
	s := stackWithModes(t, "x/=755 +x/a=644 x/b=600", "x:ro")
	s.Permissions.user++ // somebody else deploys

	l := planOne(t, s).copied
	if owner, ok := l.owners["x/b"]; !ok || owner.UID != os.Getuid() || len(l.owners) != 1 {
		t.Errorf("got the owners %v, want only that of x/b", l.owners)
	}
}

func TestSudoChangesNoOwnerInALastingFolder(t *testing.T) {
	s := stackWithModes(t, "x/=755 x/a=644", "x")
	s.Permissions.user++

	if got := planOne(t, s).Folders[0].files.owners; len(got) > 0 {
		t.Errorf("got the owners %v, want none", got)
	}
}

func TestVolumeOfAnEmptyFolderHasItsMode(t *testing.T) {
	first := planOne(t, stackWithModes(t, "x/=777", "x")).Mount

	clone := stackWithModes(t, "", "x")
	clone.Deployed = map[string][]mount.Mount{"a": {first}}
	for _, m := range []mount.Mount{first, planOne(t, clone).Mount} {
		if o := m.VolumeOptions; !o.NoCopy || o.Labels[cluster.LabelMode] != "0777" {
			t.Errorf("got %+v, want NoCopy and the mode 0777", o)
		}
	}
}
