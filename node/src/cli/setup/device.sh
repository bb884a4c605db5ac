# Installs, enrols and starts rollcall-agent. `rollcall setup device` sets the variables.
# shellcheck shell=sh disable=SC2154

fail() {
    echo "error: $1" >&2
    exit 1
}

install_agent() {
    command -v dpkg >/dev/null || fail "this script needs Debian, Ubuntu or Raspberry Pi OS"
    url=$repository/releases/download/v$version/rollcall-agent_${version}_$(dpkg --print-architecture).deb
    curl -fsSL -o "$scratch/agent.deb" "$url" \
        || fail "cannot download $url: install the agent's package yourself, and run this script again"
    apt-get install -y "$scratch/agent.deb"
}

# Writes $2 to the agent's file $1. A file with other contents is kept as a numbered backup.
write() {
    printf %s "$2" >"$scratch/$1"
    install --compare --backup=numbered -m 640 -g rollcall-agent "$scratch/$1" /etc/rollcall-agent/
}

# A function, so that a truncated script changes nothing.
main() {
    set -eu
    [ "$(id -u)" = 0 ] || fail "run this script with sudo"
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    if ! command -v rollcall-agent >/dev/null || [ ! -d /etc/rollcall-agent ]; then install_agent; fi
    [ -z "$ca" ] || write ca.pem "$ca"
    write enrol.token "$token"
    write agent.toml "$settings"
    systemctl restart rollcall-agent
    echo "Started the agent with /etc/rollcall-agent/agent.toml. For its log, run: journalctl -u rollcall-agent"
}

main </dev/null
