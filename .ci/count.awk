# Adds up the files in bin/test-results, whose lines are "RESULT DIRECTORY TEST". A test counts once, however many
# speeds have run it: as failed if it has ever failed, and as skipped only if it has never run. The names of
# the failed tests come before the sums.

# What make quick skips for lack of root, make test runs.
$1 == "skipped" && FILENAME ~ /quick$/ { next }

{ test = $2 " " $3 }
$1 == "failed" || !(test in result) || result[test] == "skipped" { result[test] = $1 }

END {
	for (test in result) {
		count[result[test]]++
		if (result[test] == "failed") print "FAIL ", test | "sort"
	}
	close("sort")
	printf "%d passed, %d failed, %d skipped\n", count["passed"], count["failed"], count["skipped"]
}
