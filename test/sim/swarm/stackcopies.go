package swarm

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/engine"
)

// This file has the rules on what is kept beside the live rows: checkpoints, and a container's own files.

var (
	announcesCheckpoint = regexp.MustCompile(`Checkpoint of .* before the`)
	excusesCheckpoint   = regexp.MustCompile(`without a checkpoint|The deploy goes on, although|undo\s+of\s+data:`)
	endsCheckpoint      = regexp.MustCompile(`(?i)checkpoint[^.]*(makes room|lost|deleted)|(lose|delete)s? [^.]*checkpoint`)
)

// noteCheckpoints notes the checkpoints that are announced and ended, and checks that a release speaks of its own.
func (u *stackUser) noteCheckpoints(v verdict) {
	// After a stack's removal, only their names select its checkpoints. A node deletes them when its disk runs short.
	isShort := u.world.hosts[0].diskUsed.Load() >= 80
	isRemoved := v.after.latest.ID == "" || (v.ran("stack rm", "compose down") && !v.after.live.hasService("web"))
	if isRemoved || v.mayDeleteData || isShort || endsCheckpoint.MatchString(v.output) {
		clear(u.memory.checkpoints)
	}

	if v.command == nil || !v.command.isDeploy() || u.app.hasAny(externalDatabase, swarmFile) {
		return
	}
	if strings.Contains(v.output, "Shoal takes no checkpoint of the host's") {
		u.memory.knowsFolderHasNoUndo = true
	}
	if announcesCheckpoint.MatchString(v.output) {
		u.memory.checkpoints[v.after.latest.Number] = true
		return
	}

	hadRows := false
	u.editData(func(d *appData) {
		l := d.ledgers[rowsPath]
		earlier := l.rowsAt(v.began)

		// The ledger keeps deleted rows until a program has seen the empty volume, which also ends the agreement.
		mayBeDeleted := slices.ContainsFunc(l.agreed, time.Time.IsZero)
		hadRows = earlier != "" && strings.HasPrefix(l.rowsAt(time.Now()), earlier) && !mayBeDeleted
	})
	hasItsCode := func(p *appProcess) bool { return p.code == v.command.release.Code }
	isNewProgram := slices.IndexFunc(u.listStarted(), hasItsCode) >= v.firstStart
	isExcused := excusesCheckpoint.MatchString(v.output) || u.memory.knowsFolderHasNoUndo
	if v.hasSucceeded() && hadRows && isNewProgram && !isExcused {
		u.reportf(ruleCheckpoint, "a new program has gone live on the data, without a word about a checkpoint")
	}
}

// checkCheckpoints asks for the plan of going back to each announced checkpoint. A history takes less than the day
// for which they last.
func (u *stackUser) checkCheckpoints() {
	for _, revision := range slices.Sorted(maps.Keys(u.memory.checkpoints)) {
		target := fmt.Sprint("--before=", revision)
		output, err := u.run("stack", "rollback", "--with-data", target, "--dry-run", stackName)
		output = joinLines(output)

		switch {
		case err == nil:
		case strings.Contains(output, "no checkpoint"):
			u.reportf(ruleCheckpoint, "the checkpoint from before revision %d is gone: %s", revision, output)
		case !u.isBlocked() && !refusal.MatchString(output):
			u.reportf(ruleRefusal, "the checkpoint from before revision %d cannot be restored: %s", revision, output)
		}
	}
}

// sessionFile is what web keeps in its container, with the feature [containerFiles].
const sessionFile = "session"

// checkContainerFiles checks that web still has its file unless a person or a fault may have replaced its container.
func (u *stackUser) checkContainerFiles(v verdict) {
	isWeb := func(p *appProcess) bool { return p.service == "web" && p.isServer() }
	running := u.listRunning(isWeb)
	hasStarted := slices.ContainsFunc(u.listStarted()[v.firstStart:], isWeb)
	hasSleptThrough := len(running) == 0 && !hasStarted && !v.wasBlocked && !u.isBlocked()

	leavesContainers := func(in *invocation) bool {
		if in.is("node reboot") { // the node is back before anybody needs web
			return hasSleptThrough && in.err == nil
		}
		return in.is("stack sleep", "stack wake", "stack maintenance", "stack protect", "system prune",
			"container prune", "image prune", "network prune", "volume prune", "volume backup", "status")
	}

	mayReplace := slices.ContainsFunc(v.clients, func(in *invocation) bool { return !leavesContainers(in) })
	hasFault := u.memory.now.hasFault // the verdict also counts a reboot
	if mayReplace || hasFault || v.hasBadCode || v.hasNewRevision() {
		u.memory.hasLeftFile = false
	}

	if !u.app.has(containerFiles) || len(running) != 1 {
		return
	}

	web, earlier := running[0], u.memory.lastWeb
	u.memory.lastWeb = web
	if _, err := web.engine.StatFile(context.Background(), web.id, "/"+sessionFile); err == nil {
		u.memory.hasLeftFile = true
		return
	}

	// A simulated host boots with an empty engine, so after a reboot it is enough that web is back on that host.
	isBackOnHost := earlier != nil && web.host == earlier.host && web.engine != earlier.engine
	if u.memory.hasLeftFile && !isBackOnHost {
		u.reportf(ruleFiles, "web has lost the files in its container, and nobody has replaced it")
	}

	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	err := errors.Join(w.WriteHeader(&tar.Header{Name: sessionFile, Typeflag: tar.TypeReg, Mode: 0o600}), w.Close())
	if err == nil {
		err = web.engine.WriteFiles(context.Background(), web.id, "/", &archive, engine.WriteOptions{})
	}
	u.memory.hasLeftFile = err == nil // the container may be stopping
}
