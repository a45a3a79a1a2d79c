package deploy_test

import (
	"fmt"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

// TestFollowGitWithCanaries has commits whose canaries wait for a user: one is promoted, and one rolled back.
func TestFollowGitWithCanaries(t *testing.T) {
	const compose = `services:
  web:
    image: hello:%d
    deploy:
      update_config: {monitor: 1s}
      labels: {shoal.canary: 1, shoal.canary.promote: manual}
`
	fl := newFollowLab(t, 1)
	fl.CreateSecret("shop", "shop_git", e2e.GitToken)
	fl.CreateSecret("shop", "shop_hook", e2e.HookSecret)
	commit := func(version int) string {
		return fl.Commit("shop", "Release", map[string]string{"compose.yaml": fmt.Sprintf(compose, version)})
	}
	wait := func(parts ...string) {
		t.Helper()
		fl.CallHook(1, "shop", e2e.HookSecret) // spares the wait for the next look
		fl.WaitPrints(1, "stack following shop", parts...)
	}

	commit(1)
	fl.CLI(1, "stack", "follow", "--safe-policy=false", "--git", fl.Url+"shop", "--ca", fl.CaFile,
		"--secret", "shop_git",
		"--hook-secret", "shop_hook", "shop")

	good := commit(2)
	wait("Commit: "+good, "State: on trial")
	fl.CLI(1, "service", "promote", "shop_web")
	wait("Commit: "+good, "State: deployed")

	bad := commit(1)
	wait("Commit: "+bad, "State: on trial")
	fl.CLI(1, "service", "rollback", "shop_web")
	wait("Commit: "+bad, "State: failed")
	fl.WaitPrints(1, "stack history shop", bad+" (did not go live)")
}
