package lab_test

import (
	"fmt"
	"testing"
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
	fl.createSecret("shop", "shop_git", gitToken)
	fl.createSecret("shop", "shop_hook", hookSecret)
	commit := func(version int) string {
		return fl.commit("shop", "Release", map[string]string{"compose.yaml": fmt.Sprintf(compose, version)})
	}
	wait := func(parts ...string) {
		t.Helper()
		fl.callHook(1, "shop", hookSecret) // spares the wait for the next look
		fl.waitPrints(1, "stack following shop", parts...)
	}

	commit(1)
	fl.shoal(1, "stack", "follow", "--safe-policy=false", "--git", fl.url+"shop", "--ca", fl.caFile,
		"--secret", "shop_git",
		"--hook-secret", "shop_hook", "shop")

	good := commit(2)
	wait("Commit: "+good, "State: on trial")
	fl.shoal(1, "service", "promote", "shop_web")
	wait("Commit: "+good, "State: deployed")

	bad := commit(1)
	wait("Commit: "+bad, "State: on trial")
	fl.shoal(1, "service", "rollback", "shop_web")
	wait("Commit: "+bad, "State: failed")
	fl.waitPrints(1, "stack history shop", bad+" (did not go live)")
}
