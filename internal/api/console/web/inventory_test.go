package web_test

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/lib/usage"
)

const composeFile = `services:
  api:
    image: registry.example.org/shop/api:3.4
    environment:
      CARD_TIMEOUT: 2s # the provider's limit is 10s
    secrets: [card_key]
    deploy:
      replicas: 3
      resources:
        limits: {memory: 600M}

  web:
    image: registry.example.org/shop/web:3.6
    ports:
      - "8080:80"

secrets:
  card_key:
    external: true
`

var allActions = strings.Fields(`scale restart image rollback run shell deploy rollback-stack remove-stack drain
	activate label rotate-secret rotate-config silence add-receiver sync-stack promote protect-stack change-variables
	change-git-settings disconnect-git back-up-volume restore-volume restore-stack rollback-with-data begin-maintenance
	start stop remove start-stack stop-stack restart-stack`)

func ago(minutes int) time.Time { return now.Add(-time.Duration(minutes) * time.Minute) }

// inventory describes an invented swarm.
type inventory struct {
	nodes, services int
	others          int    // the length of most other lists
	suffix          string // of all names
}

var (
	typical = inventory{nodes: 5, services: 10, others: 3}
	empty   = inventory{}
	crowded = inventory{nodes: 1000, services: 1000, others: 1000, suffix: strings.Repeat("WithAVeryLongName", 3)}
)

func list[T any](n int, item func(int) T) (all []T) {
	for i := range n {
		all = append(all, item(i))
	}
	return all
}

func byID[T any](n int, item func(int) T) map[string]T {
	all := map[string]T{}
	for i := range n {
		all[id(i)] = item(i)
	}
	return all
}

func id(i int) string { return fmt.Sprintf("k%04dq7x2m9d4w8c1z5b3n6t0", i) }

// name returns the ith of some words, with a number once they are used up.
func (v inventory) name(i int, words ...string) string {
	if i < len(words) {
		return words[i] + v.suffix
	}
	return fmt.Sprint(words[i%len(words)], i, v.suffix)
}

func load(cpu, memory float64) wire.Load {
	return wire.Load{CPU: new(usage.Value(cpu)), Memory: new(usage.Value(memory)), Disk: new(usage.Value(4 * memory))}
}

func (v inventory) node(i int) wire.NodeRow {
	n := wire.NodeRow{
		DiskSize: 80 << 30,
		ID:       id(i), Name: fmt.Sprint("node", i+1, v.suffix), Role: "worker", Leader: i == 0, State: "ready",
		Availability: "active", Address: fmt.Sprintf("192.0.2.%d", 11+i%200), Version: "1.0.0",
		Cores: 4, MemorySize: 8 << 30, Running: v.services*v.others/max(v.nodes, 1) + []int{2, 1, 1, 1, 1}[i%5],
		Load: load(0.9+float64(i*3%5)*0.4, 4.6e9+float64(i*2%5)*7e8),
	}
	if i < 3 {
		n.Role = "manager"
	}
	if i%5 == 3 {
		n.Failed, n.Starting = 1, 1
	}
	if i%500 == 4 {
		n.State, n.Running, n.Load = "down", 0, wire.Load{}
	}

	return n
}

func (v inventory) service(i int) wire.ServiceRow {
	stack := v.name(i/5, "shop", "support")
	role := []string{"api", "db", "web", "worker", "cache"}[i%5]
	s := wire.ServiceRow{
		ID: id(i), Name: stack + "_" + role, Stack: stack, Mode: "replicated", State: "up",
		Running: v.others, Desired: v.others, Load: load(0.52+float64(i*7%9)*0.07, 9e8+float64(i*4%7)*4e8),
		Image: fmt.Sprintf("registry.example.org/%s/%s:3.%d%s", stack, role, 4+i, v.suffix),
	}
	if role == "web" {
		s.Ports = list(min(v.others/3, 20), func(n int) string { return fmt.Sprintf("%d:80/tcp", 8078+i+n) })
	}
	if i == 2 {
		s.URLs = []string{"https://" + stack + ".example.org"}
	}
	if i == 3 {
		s.State, s.Running = "degraded", v.others-1
	}
	if i == 8 {
		s.State = "restarting"
		s.Restarts = &wire.Restarts{Count: 3, Error: s.Name + ".2 failed on node1: task: non-zero exit (1)", At: ago(1)}
	}

	return s
}

func (v inventory) task(i int) wire.TaskRow {
	s := v.service(0)
	t := wire.TaskRow{
		ID: id(i), Name: fmt.Sprint(s.Name, ".", i+1), Service: s.Name, Node: v.node(i).Name, NodeID: id(i),
		Current: true, State: "running", Since: ago(18), Image: s.Image,
	}
	if i%4 == 3 {
		t.Current, t.State, t.Error, t.ExitCode = false, "failed", "task: non-zero exit (137)"+v.suffix, new(137)
	}

	return t
}

func (v inventory) problem(i int) wire.Problem {
	if i%2 == 0 {
		name := v.node(4 + i).Name
		return wire.Problem{
			Level: "critical", Kind: "node", Name: name, What: name + " is down", Since: ago(4),
			Why: "heartbeat failure",
		}
	}

	name := v.service(2 + i).Name
	return wire.Problem{
		Level: "warning", Kind: "service", Name: name, What: name + " has 2 of 3 tasks", Since: ago(3),
		Why: "no suitable node (insufficient resources on 4 nodes; 1 node not available for new tasks)",
	}
}

func (v inventory) logLine(i int) logquery.Line {
	texts := []string{
		"GET /checkout 502 2014ms req=%06x upstream timed out",
		"req=%06x card service timed out after 2s",
		`{"level":"warn","req":"%06x","msg":"capture timed out, retrying","attempt":2}`,
	}
	source := logquery.Source{Service: v.service([]int{2, 0, 3}[i%3]).Name, Slot: fmt.Sprint(1 + i%2), TaskID: id(i)}

	return logquery.Line{
		Time:   now.Add(-time.Duration(i*i*41+i*1207+i%3*911) * time.Millisecond),
		Source: source, Node: v.node(i % 4).Name,
		Stream: []string{"stdout", "stderr", "stdout"}[i%3],
		Text:   fmt.Sprintf(texts[i%3], (0x7f3a9c+i/3*0x3779b1)&0xffffff) + strings.Repeat(v.suffix, i%5),
	}
}

func (v inventory) alerts() wire.Alerts {
	return wire.Alerts{
		Can: allActions,
		Alerts: list(v.others*2/3, func(i int) cluster.AlertStatus {
			p := v.problem(i)
			return cluster.AlertStatus{AlertInfo: cluster.AlertInfo{
				ID: id(i), Rule: p.Kind + "-down", Level: cluster.AlertLevel(p.Level), What: p.What, Why: p.Why,
				Subject: cluster.AlertSubject{Kind: cluster.Kind(p.Kind), Name: p.Name}, Since: p.Since, FiredAt: now,
			}}
		}),
		Silences: list(v.others/3, func(i int) *cluster.Silence {
			spec := cluster.SilenceSpec{Stack: v.name(i, "support"), Why: "moving the database"}
			return &cluster.Silence{ID: id(i), Spec: spec, Until: ago(-90)}
		}),
		Receivers: list(v.others*2/3, func(i int) cluster.ReceiverStatus {
			return cluster.ReceiverStatus{
				ID: id(i), Spec: cluster.ReceiverSpec{Name: v.name(i, "ops", "pager"), Type: cluster.ReceiverSlack},
				Delivery: cluster.Delivery{SentAt: ago(1), Problem: []string{"", "503 Service Unavailable"}[i%2]},
			}
		}),
		Rules: list(max(v.others, 1), func(i int) cluster.AlertRuleStatus {
			spec := cluster.AlertRuleSpec{Name: v.name(i, "service-short"), For: 2 * time.Minute, Level: "warning"}
			return cluster.AlertRuleStatus{Spec: spec, BuiltIn: i == 0, Condition: "fewer tasks run than wanted"}
		}),
	}
}

func (v inventory) status() wire.Status {
	return wire.Status{
		Host: v.node(0).Name, Version: "1.0.0", Admin: true, Managers: 3, Nodes: v.nodes, Services: v.services,
		Alerts: v.others * 2 / 3,
	}
}

func (v inventory) overview() wire.Overview {
	stacks := map[string]wire.StackState{}
	for _, s := range list(v.services, v.service) {
		if _, isListed := stacks[s.Stack]; !isListed || s.State != "up" {
			stacks[s.Stack] = wire.StackState{State: s.State, Services: 1}
		}
	}

	return wire.Overview{
		Problems: list(v.others*2/3, v.problem), Nodes: byID(v.nodes, v.node), Services: byID(v.services, v.service),
		Stacks: stacks, Can: allActions,
	}
}

// listTimeline returns the timeline of the revisions, with each kind of data before the newest.
func listTimeline(revisions []wire.Revision) (timeline []shoalapi.TimelineEntry) {
	for _, r := range slices.Backward(revisions) {
		entry := shoalapi.TimelineEntry{Kind: shoalapi.TimelineRevision, At: r.CreatedAt, Revision: r.Number}
		timeline = append(timeline, entry)
	}
	if len(timeline) == 0 {
		return nil
	}

	volumes := []shoalapi.RestoredVolume{{Name: "shop_data", Node: "node1", Size: 48 << 20}}
	return slices.Insert(timeline, len(timeline)-1, []shoalapi.TimelineEntry{{
		Kind:    shoalapi.TimelineDeletedCheckpoint,
		Name:    "checkpoint-7hd2m",
		At:      ago(900),
		Summary: "gone for shop_data",
		Reason:  "its node has deleted it to free disk space",
	}, {
		Kind:    shoalapi.TimelineBackup,
		Name:    "backup-20261218-030000",
		At:      ago(435),
		Summary: "newest backup in offsite",
		Volumes: volumes,
	}, {
		Kind:    shoalapi.TimelineSetAside,
		Name:    "shop_data@1",
		At:      ago(90),
		Summary: "data of revision 11, set aside by a failover",
		Volumes: volumes,
	}, {
		Kind:     shoalapi.TimelineCheckpoint,
		Name:     "checkpoint-k3x9q",
		At:       ago(18),
		Summary:  "data of revision 11",
		Volumes:  volumes,
		EndsAt:   ago(18 - 24*60),
		IsChosen: true,
	}}...)
}

func (v inventory) stack() wire.Stack {
	stack := wire.Stack{
		Name: v.service(0).Stack, Services: byID(min(v.services, 5), v.service), Can: allActions,
		Verdict: &wire.StackState{State: "degraded", Services: 1},
		Secrets: list(v.others, func(i int) string { return v.name(i, "card_key", "db_password", "mail_token") }),
		Revisions: list(v.others, func(i int) wire.Revision {
			r := wire.Revision{Number: v.others + 9 - i, CreatedAt: ago(18 + i*1500), Summary: "api:3.4" + v.suffix}
			r.State, r.WasLive = cluster.RevisionSuperseded, i > 0
			if i%2 == 0 {
				r.Commit = new(v.commit(i + 1))
			}
			return r
		}),
		Follow: v.follow(), Policy: v.policy(), Variables: list(v.others, v.variable),
		Previews: []wire.StackPreview{{
			Stack:   "shop--pr-12",
			State:   "live",
			URLs:    []string{"https://web-pr-12.preview.example.org"},
			HasData: true,
			EndsAt:  time.Date(2030, 1, 2, 3, 4, 0, 0, time.UTC),
		}},
	}
	stack.Timeline = listTimeline(stack.Revisions)
	if v.services > 0 {
		stack.Addresses = map[string][]string{v.service(2).Name: {"192.0.2.11:5432", "http://192.0.2.11:8080"}}
	}
	if len(stack.Revisions) == 0 {
		return stack
	}

	latest, api, web := &stack.Revisions[0], v.service(0).Name, v.service(1).Name
	latest.State, latest.Reason = cluster.RevisionFailed, "service "+api+": pre_start migrate failed: exit 1"
	latest.Warnings = []string{"variable TZ is not set and becomes empty" + v.suffix}
	stack.Behind, stack.Changed = map[string]int{api: latest.Number - 1}, []string{web}
	stack.Stages = []shoalapi.Stage{
		{Name: cluster.StageDependencies, Services: []string{v.service(2).Name}, State: "done"},
		{Name: cluster.StageHooks, Services: []string{api}, State: "failed"},
		{Name: cluster.StageServices, Services: []string{api, web}, State: "stopped"},
	}
	return stack
}

func (v inventory) policy() *wire.Policy {
	if v.others == 0 {
		return nil
	}

	each := cluster.Amounts{MemoryBytes: 256 << 20, NanoCPUs: 5e8, Pids: 200}
	return &wire.Policy{
		Spec: cluster.PolicySpec{
			Stacks: "shop*", Default: each, Total: cluster.Amounts{MemoryBytes: 4 << 30, NanoCPUs: 16e9},
			Constraints: []string{"node.role==worker"}, Hosts: []string{"*.shop" + v.suffix + ".test"},
			Egress: "public",
		},
		Used: each.Times(14), Own: each.Times(9),
		Outside: []string{v.service(0).Name + ": it lacks the policy's limits"},
	}
}

func (v inventory) commit(i int) cluster.Commit {
	subject := v.name(i, "Raise the card timeout", "Retry refused payments", "Fix the README", "Add the basket")
	return cluster.Commit{ID: fmt.Sprintf("%.20x", sha256.Sum256([]byte(subject))), Subject: subject}
}

func (v inventory) follow() *wire.Follow {
	f := &wire.Follow{Source: "git@github.com:acme/shop" + v.suffix + ".git#main", Owner: "anna"}
	if v.others == 0 {
		return f
	}

	f.Changed = cluster.FollowResult{Commit: v.commit(1), State: cluster.FollowDeployed, At: ago(18)}
	f.Tried = cluster.FollowResult{Commit: v.commit(0), State: cluster.FollowFailed, At: ago(4)}
	f.Tried.Error = "Dockerfile:5: error: service api: the build failed on node2: exit code 2\n" +
		"  [3/3] RUN make" + v.suffix + "\n    | <b>no rule</b> to make target 'all'"
	f.Spec = &cluster.FollowSpec{URL: "git@github.com:acme/shop.git", Ref: "main", HookSecret: "shop_hook"}
	f.Attempts = []wire.Attempt{
		{ID: "b", StartedAt: ago(5), Result: f.Tried},
		{ID: "a", StartedAt: ago(20), Result: f.Changed},
	}
	if v.suffix != "" {
		f.Unfenced, f.Stopped, f.Unreachable = true, "anna set it up and no longer has the role", "timed out"+v.suffix
	}
	return f
}

func (v inventory) people() wire.People {
	operator := []cluster.Grant{cluster.Grant("operator:shop" + v.suffix)}
	people := wire.People{Tokens: list(v.others, func(i int) cluster.TokenStatus {
		daysLeft := []int{80, 9, -2}[i%3]
		return cluster.TokenStatus{
			Name:      v.name(i, "deploy", "grafana", "laptop"),
			Grants:    operator,
			CreatedAt: ago((90 - daysLeft) * 24 * 60),
			CreatedBy: "anna",
			ExpiresAt: ago(-daysLeft * 24 * 60),
			Expired:   daysLeft < 0,
		}
	})}
	people.Enabled, people.Spec.Host, people.Spec.Port = true, "ops.example.org", 8443
	if v.others == 0 {
		return people
	}

	claims := map[string]string{"project_id": "42", "ref": "main" + v.suffix}
	people.Accounts = []cluster.AccountStatus{
		{Name: "anna", Grants: []cluster.Grant{"admin"}, SignIn: "password", HasSecondFactor: true},
		{Name: "ci:shop", Grants: operator, CI: &cluster.CITrust{Issuer: "https://gitlab.com", Claims: claims}},
	}
	return people
}

func (v inventory) views() map[string]any {
	s := v.service(0)
	tasks := wire.TaskList{Tasks: byID(v.others*4/3, v.task)}

	views := map[string]any{
		"status": v.status(), "overview": v.overview(), "stack": v.stack(), "alerts": v.alerts(),
		"people": v.people(),
		"service": wire.Service{
			ServiceRow: s, TaskList: tasks, UpdatedAt: ago(18), Deploys: []time.Time{ago(18)}, MemoryLimit: 600 << 20,
			Settings: []wire.Setting{{Path: "image", Value: s.Image}}, Can: allActions,
		},
		"locks":  v.locks(),
		"task":   wire.Task{TaskRow: v.task(3), Stack: s.Stack, CreatedAt: ago(90), Can: allActions},
		"node":   wire.Node{NodeRow: v.node(0), TaskList: tasks, Platform: "linux/amd64", Can: allActions},
		"join":   wire.Join{Worker: "shoal swarm join --token " + strings.Repeat("x", 85) + " 192.0.2.11:2377"},
		"source": wire.Source{Revision: 12, Latest: 12, Files: []wire.File{{Name: "shop.yaml", Text: composeFile}}},
		"explain": cluster.Explanation{
			Findings: []cluster.Finding{{
				Message: "listens on 127.0.0.1:8000, which is unreachable from outside the container: bind to 0.0.0.0",
				TaskID:  id(1),
			}},
			Waiting:  []cluster.WaitingTasks{{Reason: "no suitable node", Tasks: []string{id(0)}}},
			Failures: []cluster.TaskFailures{{Hostname: "node1", ExitCode: 3, Count: 5, LastTask: id(1)}},
			Nodes: list(v.nodes, func(i int) cluster.NodeVerdict {
				return cluster.NodeVerdict{ID: id(i), Hostname: v.node(i).Name, Refusal: "only 3 GiB are free"}
			}),
		},
		"activity": wire.Activity{Entries: list(v.others, func(i int) wire.ActivityEntry {
			who := v.name(i, "ana", "ben", "")
			return wire.ActivityEntry{At: ago(i * 400), Who: who, Kind: "service", Name: s.Name, What: "scaled to 3"}
		})},
	}
	maps.Copy(views, v.trafficViews())
	return views
}

func (v inventory) state() state {
	s := v.service(0)
	change := wire.Change{
		Kind: "service", Action: "update", Name: s.Name, Effect: "3 tasks replaced, 1 at a time",
		Fields: []wire.Field{
			{Path: "image", From: s.Image, To: strings.Replace(s.Image, "3.4", "3.5", 1)},
			{Path: "environment.CARD_TIMEOUT", From: "2s", To: "8s"},
		},
	}

	return state{
		views:   addStackViews(v.views(), change),
		preview: wire.Preview{Changes: []wire.Change{change}, Basis: "first"},
		logs:    list(min(50*v.others, 1000), v.logLine),
		missing: list(v.nodes/5, func(i int) logquery.Missing {
			return logquery.Missing{Node: v.node(4 + i).Name, Why: "is down"}
		}),
		swarms: []wire.SwarmCard{
			{Name: "production" + v.suffix, Host: "ssh://root@node1", Current: true, Status: new(v.status())},
			{Name: "staging", Host: "ssh://root@stage", URL: "/", Connect: "shoal context create", Error: "timed out"},
		},
	}
}
