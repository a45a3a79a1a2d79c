package compose

import (
	"io"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestJobsBecomeServices(t *testing.T) {
	got := mustLoad(t, writeFiles(t, nil, `
x-job: &job {image: x, triggers: {manual: true}}
jobs:
  migrate: *job
  report: {extends: migrate, triggers: {schedule: ["@daily"]}}
  gone: *job`, `
services: {web: {image: x}}
jobs: {migrate: {environment: {A: 1.10}}, gone: !reset null}`)...)

	want := mustLoad(t, writeFiles(t, nil, `
services:
  web: {image: x}
  migrate: {image: x, environment: [A=1.10], restart: "no", scale: 0}
  report:
    image: x
    restart: "no"
    deploy: {mode: replicated-job, labels: {shoal.schedule: "@daily", shoal.schedule.deadline: 168h}}`)...)
	if d := cmp.Diff(unspell(t, want), unspell(t, got)); d != "" {
		t.Error(d)
	}
}

func TestJobsThatAreRefused(t *testing.T) {
	const job = "jobs:\n  j:\n    image: x\n    "
	const manual = job + "triggers: {manual: true}\n"
	for file, want := range map[string]string{
		job:                               ":2: error: jobs.j.triggers: write {manual: true}",
		job + "triggers: {manual: maybe}": ":4: error: jobs.j.triggers.manual: it must be true or false",
		job + "triggers: {manual: true, push: x}":                            ":4: error: jobs.j.triggers.push: the keys are",
		job + "triggers: {schedule: ['@daily', '@hourly']}":                  ":4: error: jobs.j.triggers.schedule: a job has one",
		job + "triggers: {schedule: [never]}":                                `error: service j: label shoal.schedule: "never"`,
		job + "triggers: {schedule: [{cron: '@daily', concurrency: queue}]}": `concurrency: "queue" is refused`,
		manual + "    restart: always":                                       ":5: error: jobs.j.restart: only a service",
		manual + "services: {j: {image: x}}":                                 `"j" already defined`,
		manual + "services: {a: {extends: j}}":                               "cannot share a name or extend",
		manual + "services: {a: {image: x, depends_on: [j]}}":                ":5: error: a cannot depend on job j",
		"services: {a: {image: x, triggers: {manual: true}}}":                "triggers",
		"jobs: [j]": "jobs",
	} {
		_, err := Load("s", Options{Files: writeFiles(t, nil, file)}, io.Discard)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", file, err, want)
		}
	}
}
