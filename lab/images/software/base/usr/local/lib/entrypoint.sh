# What the entry points share.

# read_secret NAME sets the variable NAME from the file that NAME_FILE names, if there is one.
read_secret() {
	local file=$1_FILE
	if [ -n "${!file-}" ]; then
		declare -g "$1=$(<"${!file}")"
	fi
}

# own USER DIR... gives the directories, and what is in them, to the user.
own() {
	mkdir -p "${@:2}"
	find "${@:2}" ! -user "$1" -exec chown -h "$1:$1" {} +
}

# become USER COMMAND... replaces the shell with a command that has the user's rights.
become() {
	exec setpriv --reuid "$1" --regid "$1" --clear-groups "${@:2}"
}
