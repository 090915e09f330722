# shellcheck shell=bash
succeeds dpkg --install /given/*.deb
said 'init --service'
systemctl enable --now understudy
eventually understudy health
earlier=$(understudy submit echo kept)
understudy wait "$earlier"
touch /etc/understudy/token

fails understudy init --service
obey
[ "$(understudy output "$earlier")" = kept ]
[ "$(understudy run sh 'id -un')" = understudy ]

# Another program does not replace that of the package.
install -D /given/understudy /root/understudy
echo other >>/root/understudy
succeeds /root/understudy join --service
said 'belongs to the package'
node_runs /given/understudy
[ ! -e /usr/local/bin/understudy ]
[ ! -e /etc/systemd/system/understudy.service ]

succeeds /var/lib/dpkg/info/understudy.postinst configure 0.6.0
said 'runs /usr/bin/understudy, version'
said 'until you drain'

# The steps of the manual.
dpkg --purge understudy
rm -r /etc/understudy
dpkg --install /given/*.deb
understudy init --service
[ "$(understudy run echo hello)" = hello ]

# After `systemctl edit --full`, the unit that is offered still starts the program of the package.
sed 's/^TimeoutStopSec=.*/TimeoutStopSec=99/' /lib/systemd/system/understudy.service >/etc/systemd/system/understudy.service
understudy join --service
cmp /etc/systemd/system/understudy.service.new /lib/systemd/system/understudy.service

# The package over a service that runs a copy.
dpkg --purge understudy
rm -r /etc/understudy
echo '# mine' >/etc/systemd/system/understudy.service
/root/understudy init --service
grep mine /etc/systemd/system/understudy.service.before-setup
# dpkg asks about the settings that are there already. This is its default answer.
succeeds dpkg --force-confold --install /given/*.deb
said 'sudo /usr/bin/understudy join --service'
/usr/bin/understudy join --service
node_runs /usr/bin/understudy
