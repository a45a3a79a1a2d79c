// Package audit records who changed what, in the transaction that makes the change, and lists those entries.
//
// It decides which writes are worth an entry and how they read. Package reconcile/reap bounds the log.
package audit

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

const (
	defaultLimit = 100
	// maxTextLength limits each text of an entry, in characters, and with it the memory that the entries take.
	maxTextLength = 200
)

// Record adds entries for the writes that tx has so far.
func Record(tx *store.Tx, who roles.Person) {
	var entries []cluster.Audit
	for _, e := range tx.Events() {
		if entry := describe(e); entry.Action != "" {
			entries = append(entries, entry)
		}
	}

	for _, e := range tx.Events() {
		if e.Kind == cluster.KindCredentials {
			entries = addLoginChange(entries, tx.Snapshot, e)
		}
	}

	Write(tx, who, entries...)
}

// Write adds the entries. It never makes tx conflict with another.
func Write(tx *store.Tx, who roles.Person, entries ...cluster.Audit) {
	if len(entries) == 0 {
		return
	}

	unique := cluster.NewID()[:10] // concurrent transactions start from the same index
	share := findShare(tx.Snapshot, who)
	for i, entry := range entries {
		entry.Share = cmp.Or(entry.Share, share)
		entry.ID = entryID(tx, unique, i)
		entry.Who = who.Name
		entry.Via = who.Via
		for _, text := range []*string{&entry.Who, &entry.Name, &entry.Stack, &entry.Detail, &entry.Share} {
			*text = shorten(*text)
		}

		tx.Write(store.Create(&entry))
	}
}

// WriteForStack records an action of the person in ctx on a whole stack. Without a person it records nothing.
func WriteForStack(ctx context.Context, tx *store.Tx, stack, action, detail string) {
	if who, ok := roles.PersonFrom(ctx); ok {
		Write(tx, who, cluster.Audit{
			Action: action,
			Object: cluster.KindStack,
			Name:   stack,
			Stack:  stack,
			Detail: detail,
		})
	}
}

func entryID(tx *store.Tx, unique string, number int) string {
	return fmt.Sprintf("%016x%s%04x", tx.Index(), unique, number)
}

// Renumber gives the new entries among a draft's changes the IDs that tx would, by which they are ordered.
func Renumber(tx *store.Tx, changes []store.Change) {
	unique := cluster.NewID()[:10]
	for i, c := range changes {
		if entry, ok := c.Value.(*cluster.Audit); ok {
			entry.ID = entryID(tx, unique, i)
			changes[i] = store.Create(entry)
		}
	}
}

func shorten(text string) string {
	if len(text) > maxTextLength {
		text = fmt.Sprintf("%.*s…", maxTextLength, text)
	}
	return strings.ToValidUTF8(text, "?")
}

// List returns the entries that match q and that the reader may see, newest first.
func List(snap *store.Snapshot, reader roles.Person, q cluster.AuditQuery) []*cluster.Audit {
	entries := []*cluster.Audit{}
	for a := range snap.AuditNewestFirst() {
		if len(entries) >= cmp.Or(q.Limit, defaultLimit) {
			break
		}
		if matches(q, a) && reader.May(actionToSee(a), a.Stack) {
			entries = append(entries, a)
		}
	}
	return entries
}

func matches(q cluster.AuditQuery, a *cluster.Audit) bool {
	return (q.Stack == "" || q.Stack == a.Stack) && (q.Who == "" || isNamed(a.Who, q.Who)) &&
		(q.Before == "" || a.ID < q.Before) && !a.CreatedAt.Before(q.Since)
}

// isNamed reports whether name is the person's, or that of the grant of a CI's job, which is "ci:NAME (PIPELINE)".
func isNamed(who, name string) bool {
	grant, _, _ := strings.Cut(who, " (")
	return strings.EqualFold(name, who) || strings.HasPrefix(who, cluster.CIPrefix) && strings.EqualFold(name, grant)
}

func actionToSee(a *cluster.Audit) roles.Action {
	switch {
	case slices.Contains([]cluster.Kind{cluster.KindAccount, cluster.KindSession, cluster.KindConsole}, a.Object):
		return roles.Administer
	case a.Object == cluster.KindVolume && (a.Action == "read" || a.Action == "write"): // the entry names a file
		return roles.Deploy
	}
	return roles.See
}
