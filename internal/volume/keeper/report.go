package keeper

import (
	"context"
	"reflect"
	"strings"
	"time"
	"unicode"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
)

// updateReport changes what the node reports of the volume. change must not modify slices in place.
func (s *volumeState) updateReport(change func(*cluster.VolumeReport)) {
	s.keeper.mu.Lock()
	defer s.keeper.mu.Unlock()

	before := s.report
	change(&s.report)
	if !sameReport(before, s.report) {
		wait.Wake(s.keeper.reportDue)
	}
}

func (s *volumeState) currentReport() cluster.VolumeReport {
	s.keeper.mu.Lock()
	defer s.keeper.mu.Unlock()
	return s.report
}

func sameReport(a, b cluster.VolumeReport) bool {
	for _, r := range []*cluster.VolumeReport{&a, &b} {
		s := &r.Backup
		for _, t := range []*time.Time{&r.CopiedAt, &s.Since, &s.Saved.At, &s.Tested.At, &s.Pruned.At} {
			*t = t.UTC()
		}
	}

	return reflect.DeepEqual(a, b)
}

// sendReports sends the reports that differ from the recorded ones, until ctx is done.
func (k *Keeper) sendReports(ctx context.Context) {
	for {
		select {
		case <-k.reportDue:
		case <-ctx.Done():
			return
		}

		reports := k.unrecordedReports()
		if len(reports) == 0 {
			continue
		}

		if err := k.postReports(ctx, reports); err != nil {
			k.cfg.Log.Debug("cannot report on volumes", "error", err)
			_ = wait.Sleep(ctx, checkInterval) // the loop ends with ctx
			wait.Wake(k.reportDue)
		}
	}
}

func (k *Keeper) unrecordedReports() map[string]cluster.VolumeReport {
	k.mu.Lock()
	defer k.mu.Unlock()

	reports := map[string]cluster.VolumeReport{}
	for id, v := range k.records {
		if state := k.volumes[id]; state != nil && !sameReport(state.report, v.Reports[k.cfg.NodeID]) {
			reports[id] = state.report
		}
	}

	return reports
}

func (k *Keeper) postReports(ctx context.Context, reports map[string]cluster.VolumeReport) error {
	req := protocol.StatusRequest{Nodes: []protocol.NodeReport{{NodeID: k.cfg.NodeID, Volumes: reports}}}
	return k.post(ctx, protocol.PathStatus, req)
}

func (k *Keeper) post(ctx context.Context, path string, msg any) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return protocol.Post(ctx, k.cfg.Manager, path, msg)
}

// errorText returns err as one short, printable line, or "" for nil. Its text may come from another node.
func errorText(err error) string {
	if err == nil {
		return ""
	}

	words := strings.FieldsFunc(err.Error(), func(r rune) bool { return !unicode.IsPrint(r) })
	text := strings.Join(words, "; ")
	return strings.ToValidUTF8(text[:min(len(text), maxErrorBytes)], "")
}
