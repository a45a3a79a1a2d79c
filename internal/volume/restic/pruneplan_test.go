package restic

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
)

// history holds the snapshots of both repositories.
type history struct{ volumes, swarm []snapshot }

// add adds a volume's backup with its receipt, and records with their images.
func (h *history) add(id string, at time.Time, life Lifetime) {
	made := func(id, path, tags string) snapshot {
		return snapshot{ID: id, Time: at, Hostname: "h", Paths: []string{"/" + path}, Tags: strings.Split(tags, ",")}
	}

	h.volumes = append(h.volumes, made(id, DataDir, "shoal,needs-receipt,id=h,volume=db"+life.tags()),
		made("receipt-"+id, receiptFileName, "shoal-receipt,of="+shortID(id)))
	h.swarm = append(h.swarm, made("images-"+id, ImagesFile, tagAutomatic),
		made("records-"+id, RecordsFile, tagAutomatic+",images=images-"+id+life.tags()))
}

func (h *history) plan(keep *cluster.Retention, now time.Time) PrunePlan {
	for _, all := range [][]snapshot{h.volumes, h.swarm} {
		slices.SortStableFunc(all, func(a, b snapshot) int { return a.Time.Compare(b.Time) })
	}
	return planPrune(h.volumes, h.swarm, keep, now)
}

// nightlyHistory returns a backup for each of the 100 days up to Tuesday, 30 June 2020. Its ID is its date.
func nightlyHistory(keep cluster.Retention) *history {
	h, life := &history{}, Lifetime{Keep: keep}
	for days := 99.0; days >= 0; days-- {
		h.add(ago(days).Format("20060102"), ago(days), life)
		life.Previous = ago(days)
	}
	return h
}

func TestPrunePlanKeepsTheFirstOfEachPeriod(t *testing.T) {
	const usual = "0501 0601 0622 0628 0629 0630"
	for name, tc := range map[string]struct {
		keep *cluster.Retention
		now  time.Time
		want string
	}{
		"by its own retention":     {nil, ago(0), usual},
		"long after the last":      {nil, ago(-900), usual},
		"with another retention":   {&cluster.Retention{Years: 1}, ago(0), "0323 0629 0630"},
		"with a clock that's late": {&cluster.Retention{Days: 1}, ago(2), "0627 0628 0629 0630"},
	} {
		plan := nightlyHistory(cluster.Retention{Days: 3, Weeks: 2, Months: 2}).plan(tc.keep, tc.now)
		for _, series := range plan.Series {
			var kept []string
			for _, b := range series.Kept {
				kept = append(kept, b.At.Format("0102"))
			}
			if got := strings.Join(kept, " "); got != tc.want {
				t.Errorf("%s: %s keeps %s, want %s", name, series.Name, got, tc.want)
			}
		}

		want := 2 * (100 - len(strings.Fields(tc.want)))
		if len(plan.volumeIDs) != want || len(plan.swarmIDs) != want {
			t.Errorf("%s: deletes %d and %d snapshots, want %d", name, len(plan.volumeIDs), len(plan.swarmIDs), want)
		}
	}

	if plan := nightlyHistory(cluster.Retention{}).plan(nil, ago(0)); len(plan.volumeIDs)+len(plan.swarmIDs) > 0 {
		t.Errorf("without a retention, the plan deletes %v and %v", plan.volumeIDs, plan.swarmIDs)
	}
}

func TestForgedSnapshotsDisplaceNoBackup(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		count, date := rapid.IntRange(0, 8), rapid.Map(rapid.Float64Range(-30, 130), ago)
		h := nightlyHistory(cluster.Retention{Days: count.Draw(t, "d"), Weeks: count.Draw(t, "w"), Months: count.Draw(t, "m")})
		honest := h.plan(nil, ago(0))
		expired := slices.Concat(honest.volumeIDs, honest.swarmIDs)

		for i := range rapid.IntRange(1, 200).Draw(t, "forgeries") {
			id := fmt.Sprint(date.Draw(t, "short ID").Format("20060102"), "-forged-", i)
			life := Lifetime{Keep: cluster.Retention{Days: count.Draw(t, "keep")}, Previous: date.Draw(t, "previous")}
			h.add(id, date.Draw(t, "at"), life)
		}

		plan := h.plan(nil, ago(0))
		for _, id := range slices.Concat(plan.volumeIDs, plan.swarmIDs) {
			if !strings.Contains(id, "forged") && !slices.Contains(expired, id) {
				t.Fatalf("%s is deleted only because of forged snapshots", id)
			}
		}
	})
}

func TestPrunePlanKeepsTheLastSetOfOneMoment(t *testing.T) {
	h := nightlyHistory(cluster.Retention{Days: 1})
	for _, days := range []float64{20, 10} {
		tags := []string{tagBackup, "id=w", "volume=wal"}
		h.volumes = append(h.volumes, snapshot{ID: fmt.Sprint(days), Time: ago(days), Hostname: "w", Tags: tags})
	}

	deleted := h.plan(nil, ago(0)).volumeIDs
	if slices.Contains(deleted, ago(10).Format("20060102")) || !slices.Contains(deleted, ago(20).Format("20060102")) {
		t.Errorf("deletes %v, want only the last backup that matches one of wal to stay", deleted)
	}
}
