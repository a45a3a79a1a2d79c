package volume_test

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// The hosts 1 to 3 are managers, and these workers have the volumes of spreadStack.
const databaseHost, uploadsHost = 4, 5

const spreadStack = `name: shop
services:
  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: secret}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1, start_period: 5m, start_interval: 1s}
    deploy: {placement: {constraints: [node.hostname==node4]}}
  web:
    image: busybox:latest
    command: sh -c "echo ${VERSION} >>/uploads/versions; exec sleep 9999"
    stop_grace_period: 2s
    volumes: ["uploads:/uploads"]
    deploy: {placement: {constraints: [node.hostname==node5]}}
volumes:
  data: {labels: {shoal.freeze: 20s}}
  uploads: {labels: {shoal.freeze: 20s}}
`

// spreadLab has a stack with volumes on two nodes, and its backups.
type spreadLab struct {
	e2e.Laptop
	savedAt time.Time
}

// TestStackRestoreOutlastsKills cuts the power of the leader, and of the database's node, at each stage of a restore.
// The simulation hits the exact steps; this test has restic, PostgreSQL and the client.
func TestStackRestoreOutlastsKills(t *testing.T) {
	need.Programs(t, "restic")
	s := spreadLab{Laptop: e2e.Laptop{TestLab: e2e.NewLab(t, uploadsHost)}}
	s.NeedSoftware()
	s.CreateSwarm(uploadsHost, 3)
	s.WriteFile("compose.yaml", []byte(spreadStack))
	s.Run(`ln -sf "$ROOT/bin/shoal" .`)

	s.Run("VERSION=good " + s.clientOf(1) + "deploy")
	s.query("create table notes as select 'saved' as text")
	s.Run(s.clientOf(1) + "backup create --all --keep all far $HOME/place")
	s.WaitSaved(1)
	s.savedAt = time.Now().Add(time.Second) // --at drops the fraction

	stages := []cluster.Stage{cluster.StageFetch, cluster.StageStop, cluster.StageSwap, cluster.StageServices}
	for _, stage := range stages {
		for _, victim := range []string{"leader", "node"} {
			round := fmt.Sprint(victim, "-at-", stage)
			s.Run("VERSION=" + round + " " + s.clientOf(1) + "deploy")
			s.query("alter table notes drop text")
			s.CLI(1, "exec", "shop_db.1", "touch", "/var/lib/postgresql/data/"+round)
			s.CLI(1, "exec", "shop_web.1", "touch", "/uploads/"+round)

			s.restoreWithKill(stage, victim == "leader")
			s.checkRestored(round)
		}
	}
}

// clientOf returns the beginning of a command that talks to host n.
func (s spreadLab) clientOf(n int) string {
	return "DOCKER_HOST=unix://" + s.Host(n).Socket + " shoal "
}

func (s spreadLab) query(sql string) string {
	return s.CLI(1, "exec", "shop_db.1", "psql", "-U", "postgres", "-Atc", sql)
}

// restoreWithKill keeps a host off until the swarm has noticed. Only the loss of a volume's node may fail the command.
func (s spreadLab) restoreWithKill(stage cluster.Stage, killsLeader bool) {
	ctx, cancel := context.WithTimeout(s.T.Context(), 10*time.Minute)
	defer cancel()

	leader := s.WaitLeader(1, time.Minute)
	via, victim := leader%3+1, databaseHost
	if killsLeader {
		victim = leader
	}

	previous := s.InspectShop(via).Revisions
	restore := s.clientOf(via) + "stack restore --yes shop --at " + s.savedAt.Format(time.RFC3339)
	var out []byte
	ended := make(chan error, 1)
	go func() {
		var err error
		out, err = s.ShellCommand(ctx, restore).CombinedOutput()
		ended <- err
	}()

	for pace := time.Tick(20 * time.Millisecond); len(ended) == 0; <-pace {
		stack := s.InspectShop(via)
		isRestore := stack.Revisions[len(stack.Revisions)-1].ID != previous[len(previous)-1].ID
		if isRestore && hasReachedStage(stack.Stages, stage) {
			s.T.Logf("node%d loses its power at %v", victim, stack.Stages)
			break
		}
	}

	s.Check(s.Kill(ctx, victim))
	s.WaitNodeStatus(via, victim, "Down", 2*time.Minute)
	s.Check(s.Start(ctx, victim))
	s.WaitNodeStatus(1, victim, "Ready", 2*time.Minute)

	err := <-ended
	s.T.Logf("%s: %v\n%s", restore, err, out)
	if err != nil && killsLeader {
		s.T.Errorf("the restore has not outlasted its leader: %v", err)
	}
	if err != nil {
		s.Run(restore)
	}
}

// hasReachedStage reports whether all stages before the named stage are done.
func hasReachedStage(stages []shoalapi.Stage, name cluster.Stage) bool {
	for _, stage := range stages {
		if stage.Name == name {
			break
		}
		if stage.State != "done" {
			return false
		}
	}
	return true
}

// checkRestored checks that only the saved code has seen the saved data, and that the round's files are set aside.
func (s spreadLab) checkRestored(round string) {
	s.WaitRunning(1, "shop_db", 1, 3*time.Minute)
	s.WaitOutput(1, "saved", "exec", "shop_db.1", "psql", "-U", "postgres", "-Atc", "select text from notes")
	if got := s.CLI(1, "exec", "shop_web.1", "sort", "-u", "/uploads/versions"); got != "good" {
		s.T.Errorf("%s: the uploads have seen the versions %q, want only good", round, got)
	}

	for _, n := range []int{databaseHost, uploadsHost} {
		pattern := filepath.Join(s.Host(n).Data, "engine/volumes/shop_*@*/_data", round)
		if kept, _ := filepath.Glob(pattern); len(kept) != 1 {
			s.T.Errorf("%s: the replaced data of node%d is in %q, want it kept once", round, n, kept)
		}
	}
}
