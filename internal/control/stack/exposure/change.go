package exposure

import (
	"cmp"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/routes"
)

// Change is what [Judge] checks: a request for one service, or a whole deploy.
type Change struct {
	Before, After *store.Snapshot
	// Services names the services whose ports, routes or egress list change. IsOfEdge means that it may change every
	// route.
	Services []string
	IsOfEdge bool
	// Holder is the ID of the [cluster.Locks] of the stack or service that it is about, or [cluster.AnyLockHolder].
	Holder string
	// Unlocked lists what the request itself unlocks.
	Unlocked []cluster.Unlock
	// MayReturn reports whether a missing service is expected back, as while Docker's client creates a stack.
	MayReturn func(service string) bool
	// IsRemoval means that the change only removes something, which a lock never refuses. GoesBack means that it is a
	// rollback, which a lock refuses only if the edge cannot block the bypass instead.
	IsRemoval, GoesBack bool
	// IsFromFiles means that the change is a deploy of the holder's whole Compose files. It is refused if one of the
	// holder's own locks would go on answering with 503.
	IsFromFiles bool
}

// Cause is why a user must unlock an [Opening].
type Cause int

// The values of [Cause].
const (
	LacksCheck       Cause = iota // the locked address has no check of its class
	BypassesCheck                 // another address leads to the same port of the container
	HasShadowedCheck              // an open route gets the requests of a new check
)

// Outcome is what becomes of an [Opening].
type Outcome int

// The values of [Outcome].
const (
	Refused  Outcome = iota
	Unlocked         // a person has unlocked the address
	Blocked          // the change passes, and the edge responds with 503
	Passed           // it was like that earlier, or a removal leaves it so
)

// Opening is a locked address that a change would serve without its check.
type Opening struct {
	// Address is the one to unlock, and Service would serve it.
	Address, Service string
	Class            cluster.LockClass
	// Locked is an address of the lock, and Holder is as in [Change].
	Locked, Holder string
	Cause          Cause
	Outcome        Outcome
	NeedsAdmin     bool
	// HasUnknownTarget means that a route names no port of the container, so that it may lead to any.
	HasUnknownTarget bool
	// HasOtherCheck means that the address is a port which is restricted, but not to the locked bind address.
	HasOtherCheck bool
}

// Verdict is the result of [Judge].
type Verdict struct {
	Openings []Opening
	// Widenings lists the checks that stay but admit more clients, such as a longer allowlist. Locks do not cover that.
	Widenings []Widening
	// NewlyOpen lists the new addresses without any check, and Unlimited the new services without an egress list. Each
	// is empty unless the holder has a lock of that sort, which shows that its user cares about access.
	NewlyOpen, Unlimited []string
	// Used lists the unlocked addresses that have opened something.
	Used []string
	// Writes store the locks. They belong into the transaction of the change, unless that is refused.
	Writes []store.Change
}

// judgement holds the state of [Judge].
type judgement struct {
	Change
	Verdict
	before, after *view
	// The live locks of both views, and those that the swarm had before, whether live or stored.
	liveBefore, liveAfter []lockWithHolder
	had                   *lockSet
	// added has the locks of new checks.
	added []*knownLock
}

// Judge finds what a change opens.
func Judge(c Change) Verdict {
	s := findScope(c.Services, c.Before, c.After)
	s.hasAllHosts = s.hasAllHosts || c.IsOfEdge
	c.Unlocked = slices.Concat(c.Unlocked, ListUnlocked(c.Before, c.Holder))

	j := newJudgement(c, s)
	j.judgeLocks()

	// A change that enables the edge is exempt: the routes that another proxy has served become locks, and their
	// present bypasses become exceptions.
	for _, lock := range j.liveAfter {
		if lock.Rule != "" && j.before.hasEdge && j.had.byKey[lock.key()] == nil {
			j.judgeNewLock(lock)
		}
	}

	j.Widenings = slices.DeleteFunc(findWidenings(j.before, j.after), func(w Widening) bool {
		return w.LosesClass && (j.after.hasEdge || w.Part != cluster.PartRoutes)
	})
	j.findNewlyOpen()

	j.had.locks = append(j.had.locks, j.added...)
	j.Writes = j.had.editRecords(c.Before, c.Holder, j.listEndedUnlocks()).listWrites()
	return j.Verdict
}

// listEndedUnlocks returns the addresses whose pending unlocks have had their change, whether it has used them or not.
// Otherwise a forgotten `shoal unlock` would let an older file remove a check unnoticed.
func (j *judgement) listEndedUnlocks() []string {
	ended := slices.Clone(j.Used)
	if j.IsFromFiles {
		for _, u := range findRecord(j.Before, j.Holder).Unlocked {
			ended = append(ended, u.Address)
		}
	}

	// Docker's client deploys one service at a time, so there only a change that writes the check counts.
	for _, lock := range j.liveAfter {
		if known := j.had.byKey[lock.key()]; known == nil || !known.isLive || j.changes(lock.Owner) {
			ended = append(ended, j.after.listAddresses(lock.Lock)...)
		}
	}
	return ended
}

func newJudgement(c Change, s scope) *judgement {
	j := &judgement{Change: c, before: newView(c.Before, s), after: newView(c.After, s)}
	stored := listStoredLocks(c.Before, s, c.Holder)

	// A lock on a wildcard can be bypassed on any host name, so the scope must have all routes.
	isForMany := func(l lockWithHolder) bool { return l.Rule != "" && isPattern(l.Host) }
	if !s.hasAllHosts && len(s.hosts) > 0 &&
		(j.before.hasCheckForManyHosts() || j.after.hasCheckForManyHosts() || slices.ContainsFunc(stored, isForMany)) {
		s.hasAllHosts = true
		j.before, j.after, stored = newView(c.Before, s), newView(c.After, s), listStoredLocks(c.Before, s, c.Holder)
	}

	j.liveBefore, j.liveAfter = j.before.listLiveLocks(), j.after.listLiveLocks()
	j.had = j.before.collectLocks(stored, j.liveBefore)
	return j
}

func (j *judgement) judgeLocks() {
	staysLive := map[lockKey]lockWithHolder{}
	for _, lock := range j.liveAfter {
		staysLive[lock.key()] = lock
	}
	for _, lock := range j.had.locks {
		now, isLive := staysLive[lock.key()]
		j.judgeLock(lock, now, isLive)
	}
}

// judgeLock finds the openings of a lock that the swarm has had. If isLive, now is its check after the change.
func (j *judgement) judgeLock(lock *knownLock, now lockWithHolder, isLive bool) {
	addresses := j.before.listAddresses(lock.Lock)
	own := Opening{
		Class:   lock.Class,
		Locked:  cmp.Or(addresses...),
		Holder:  lock.holder,
		Service: lock.Owner,
	}
	own.NeedsAdmin = lock.holder != j.Holder || lock.Class == cluster.LockAddress

	isLocked := func(address string) bool { return !j.isUnlocked(address, own.NeedsAdmin) }
	if !isLive && !slices.ContainsFunc(addresses, isLocked) {
		lock.isDeleted = true
		for _, own.Address = range addresses {
			j.add(own, Unlocked)
		}
		return
	}

	// If everybody may reach all of the service at another address already, a further host name opens nothing new.
	isOpenAnyway := (lock.Rule == "" || !isLive) &&
		slices.ContainsFunc(lock.Exceptions, func(e cluster.LockException) bool { return e.IsBeside && !e.IsPartial })

	known := lock.Lock
	for _, w := range j.after.listBypasses(known, j.liveAfter) {
		if hasException(known, w) || (w.host != "" && isOpenAnyway) {
			continue
		}

		o := own
		o.Address, o.Service = w.address, w.Service
		if w.IsBeside {
			o.Cause, o.HasUnknownTarget = BypassesCheck, w.hasUnknownTarget
			o.HasOtherCheck = w.IsPartial && w.published.Protocol != ""
			o.NeedsAdmin = lock.holder != j.Holder || (own.NeedsAdmin && w.published.Protocol != "")
		}

		switch {
		case j.isUnlocked(w.address, o.NeedsAdmin):
			// A port that only gets another bind address needs no exception, which would allow every address. Its new
			// address becomes its lock.
			if !isLive || lock.Rule != "" || w.IsBeside {
				lock.except(w)
			}
			j.add(o, Unlocked)
		case slices.ContainsFunc(lock.blocked, w.isWithin) && !(j.IsFromFiles && lock.holder == j.Holder):
			if j.changes(w.Service) { // it was blocked before, but the user should know
				j.add(o, Blocked)
			}
		case w.canBeBlocked() && (j.IsRemoval || j.GoesBack || j.waitsForCheck(known, w)):
			lock.mustStore = true // the edge obeys only stored locks
			j.add(o, Blocked)
		case j.IsRemoval:
			lock.except(w)
			j.add(o, Passed)
		default:
			j.add(o, Refused)
		}
	}

	// The services of a deploy change one by one, so its locks are stored even if they are live at its end.
	lostException := slices.ContainsFunc(known.Exceptions, func(e cluster.LockException) bool {
		return j.changes(e.Service)
	})
	lock.mustStore = lock.mustStore || !isLive || j.changes(lock.Owner) || lostException
	if isLive {
		now.Exceptions = lock.Exceptions
		lock.Lock = now.Lock
	}
}

func (j *judgement) changes(service string) bool { return slices.Contains(j.Services, service) }

// waitsForCheck reports whether a bypass exists only because the service with the check is missing, and is expected
// back. For example, the route for / gets the requests for /admin until Docker's client has created the admin service.
// The missing service's lock may be another one, if the given lock is that of the wider route with its open paths.
func (j *judgement) waitsForCheck(lock cluster.Lock, w bypass) bool {
	return slices.ContainsFunc(j.had.locks, func(other *knownLock) bool {
		isThere := other.Class == lock.Class && other.Host == lock.Host && other.Rule != "" &&
			j.after.index.Rule(other.Rule).Covers(w.route.Host, w.route.Path, true)
		return (isThere || keyOf(other.holder, lock) == other.key()) &&
			w.route.Route.Router.Priority < other.Priority &&
			j.after.find(other.Owner) == nil && j.MayReturn(other.Owner)
	})
}

// judgeNewLock finds the bypasses that leave a new check without any effect. Its other bypasses become exceptions.
func (j *judgement) judgeNewLock(lock lockWithHolder) {
	// If nothing serves the address yet, it is locked at once. A deploy may give a wider route to another service
	// first.
	known := &knownLock{lockWithHolder: lock}
	known.mustStore = len(j.before.index.ListBypasses(lock.Host, lock.Rule, routes.HasClass(lock.Class))) == 0
	j.added = append(j.added, known)

	for _, w := range j.after.listBypasses(lock.Lock, j.liveAfter) {
		known.Exceptions = append(known.Exceptions, w.LockException)
		isAccepted := slices.ContainsFunc(j.had.locks, func(other *knownLock) bool {
			return other.holder == lock.holder && other.Rule != "" && hasException(other.Lock, w) &&
				(w.IsBeside || other.Class == lock.Class)
		})
		if isAccepted || (!w.IsBeside && !j.after.shadowsCheck(w, lock.Lock)) {
			continue
		}

		o := Opening{
			Address: w.address,
			Service: w.Service,
			Class:   lock.Class,
			Holder:  lock.holder,
			Cause:   HasShadowedCheck,
		}
		o.Locked, o.NeedsAdmin = cmp.Or(j.after.listAddresses(lock.Lock)...), lock.holder != j.Holder
		if w.IsBeside {
			o.Cause, o.HasUnknownTarget = BypassesCheck, w.hasUnknownTarget
		}

		switch {
		case j.isUnlocked(w.address, o.NeedsAdmin):
			j.add(o, Unlocked)
		case j.IsRemoval, j.GoesBack:
			j.add(o, Passed)
		default:
			j.add(o, Refused)
		}
	}
}

func (j *judgement) isUnlocked(address string, needsAdmin bool) bool {
	return slices.ContainsFunc(j.Unlocked, func(u cluster.Unlock) bool {
		return u.Address == address && (u.IsByAdmin || !needsAdmin)
	})
}

func (j *judgement) add(o Opening, outcome Outcome) {
	o.Outcome = outcome
	isSame := func(other Opening) bool {
		return other.Address == o.Address && other.Class == o.Class && other.Outcome == outcome &&
			(o.Cause != BypassesCheck || other.Locked == o.Locked)
	}
	if !slices.ContainsFunc(j.Openings, isSame) {
		j.Openings = append(j.Openings, o)
	}
	if outcome == Unlocked && !slices.Contains(j.Used, o.Address) {
		j.Used = append(j.Used, o.Address)
	}
}

// findNewlyOpen sets [Verdict.NewlyOpen] and [Verdict.Unlimited]. A lock does not follow a service that is renamed and
// gets a new address at once, so the plan names these.
func (j *judgement) findNewlyOpen() {
	hasLock := func(isEgress bool) bool {
		return slices.ContainsFunc(j.had.locks, func(l *knownLock) bool {
			return l.holder == j.Holder && (l.Class == cluster.LockEgress) == isEgress
		})
	}

	if hasLock(false) {
		had := j.before.listOpenAddresses()
		for _, address := range j.after.listOpenAddresses() {
			isNamed := slices.ContainsFunc(j.Openings, func(o Opening) bool { return o.Address == address })
			if _, wasOpen := slices.BinarySearch(had, address); !wasOpen && !isNamed {
				j.NewlyOpen = append(j.NewlyOpen, address)
			}
		}
	}

	for _, name := range j.Services {
		spec := j.after.find(name)
		if spec != nil && j.before.find(name) == nil && !hasEgressList(spec) && hasLock(true) {
			j.Unlimited = append(j.Unlimited, name)
		}
	}
}

// listOpenAddresses returns, in order, where everybody reaches the services in the view's scope.
func (v *view) listOpenAddresses() (addresses []string) {
	for _, name := range v.services {
		for _, p := range v.portsOf(name) {
			if findReach(v.records, p.spec.Labels, &p.options).IsEverybody() {
				addresses = append(addresses, p.address())
			}
		}
		for _, e := range v.listOpenRoutesTo(name) {
			for _, host := range v.index.ListHosts(e) {
				if v.listOpenSchemes(e, host) != nil {
					addresses = append(addresses, v.index.ListAddresses(host, e.Route.Rule)...)
				}
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(addresses)))
}
