#!/bin/sh
# Installs what a machine has before qdrouter comes.
#
#   apt, dnf   packages with the names, paths, user and service of those of Qpid Dispatch 1.19, as Qpid's archive for Ubuntu and
#              Fedora had them. Their programs only sleep.
#   base       nothing but word to rpm of what Debian has brought
set -eu
cd "$(mktemp -d)"

put() { mkdir -p "${2%/*}" && cat >"$2" && chmod "$1" "$2"; }
program() { printf '#!/bin/sh\n%s\n' "$2" | put 755 "$1"; }
confs='/etc/qpid-dispatch/qdrouterd.conf /etc/sasl2/qdrouterd.conf'
user='useradd --system --user-group --uid 777 --home-dir /var/run/qpid qdrouterd'
unit=qdrouterd.service

router() { # folder, and where units are
    program "$1/usr/sbin/qdrouterd" 'exec sleep infinity'
    printf 'router {\n id: Packaged\n}\nlistener {\n host: 0.0.0.0\n port: amqp\n authenticatePeer: no\n}\n' | put 644 "$1/etc/qpid-dispatch/qdrouterd.conf"
    printf 'sasldb_path: /var/lib/qdrouterd/qdrouterd.sasldb\nmech_list: ANONYMOUS PLAIN\n' | put 644 "$1/etc/sasl2/qdrouterd.conf"
    printf '[Service]\nUser=qdrouterd\nExecStart=/usr/sbin/qdrouterd\n[Install]\nWantedBy=multi-user.target\nAlias=qpid-dispatch-router.service\n' |
        put 644 "$1$2/systemd/system/$unit"
}

if [ "$1" = apt ]; then
    router qdrouterd /lib
    printf '%s\n' $confs | put 644 qdrouterd/DEBIAN/conffiles
    program qdrouterd/DEBIAN/postinst "$user; chown qdrouterd: ${confs% *}; chmod 640 ${confs% *}; deb-systemd-helper enable $unit; systemctl start $unit"
    program qdrouterd/DEBIAN/prerm "deb-systemd-invoke stop $unit"
    program qdrouterd/DEBIAN/postrm "systemctl daemon-reload; deb-systemd-helper mask $unit"
    program qdstat/usr/bin/qdstat false
    program qdmanage/usr/bin/qdmanage false
    for name in qdrouterd qdstat qdmanage; do
        printf 'Package: %s\nVersion: 1.19.0-1\nArchitecture: all\nMaintainer: nobody\nDescription: old\n' $name | put 644 $name/DEBIAN/control
        dpkg-deb -b $name
    done
    exec dpkg -i ./*.deb
fi

install_rpm() { # folder, more of the head of its spec, the end of it
    mkdir -p "$1"
    printf 'Name: %s\nVersion: 1.19.0\nRelease: 1\nSummary: old\nLicense: none\nBuildArch: noarch\n%s\n%%description\n%%files\n%b\n' "$@" >spec
    rpmbuild -bb --buildroot "$PWD/$1" --define "_rpmdir $PWD" spec
    rpm -i noarch/"$1"-*.rpm
}

install_rpm base 'Provides: /bin/sh /usr/sbin/useradd system-release system-release(releasever) = 1' ''
[ "$1" = dnf ] || exit 0
router qpid-dispatch-router /usr/lib
install_rpm qpid-dispatch-router '' "/usr/sbin/*\n/usr/lib/systemd/system/*\n$(printf '%%config(noreplace) %s\n' $confs)
%pre\n$user\n%preun\n[ \$1 != 0 ] || systemctl --no-reload disable --now $unit"
program qpid-dispatch-tools/usr/bin/qdstat false
program qpid-dispatch-tools/usr/bin/qdmanage false
install_rpm qpid-dispatch-tools '' '/usr/bin/*'
systemctl enable --now $unit
