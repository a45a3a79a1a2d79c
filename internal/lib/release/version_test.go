package release

import (
	"runtime/debug"
	"strings"
	"testing"

	"golang.org/x/mod/semver"
)

func TestVersionFile(t *testing.T) {
	if v := "v" + strings.TrimSuffix(versionFile, "\n"); semver.Canonical(v) != v {
		t.Errorf("VERSION holds %q, want one line such as 1.2.3-dev, 1.2.3-rc.1 or 1.2.3", versionFile)
	}
}

func TestUnstampedVersion(t *testing.T) {
	revision := debug.BuildSetting{Key: "vcs.revision", Value: "0123456789abcdef"}
	modified := debug.BuildSetting{Key: "vcs.modified", Value: "true"}
	for want, info := range map[string]*debug.BuildInfo{
		"1.2.3":                {Main: debug.Module{Version: "v1.2.3"}},
		"1.2.3+source":         {Main: debug.Module{Version: "v9.0.0"}},
		"1.2.3+01234567":       {Settings: []debug.BuildSetting{revision}},
		"1.2.3+01234567.dirty": {Settings: []debug.BuildSetting{revision, modified}},
	} {
		if got := unstampedVersion("1.2.3", info); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
