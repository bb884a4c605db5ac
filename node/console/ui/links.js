// Links to the pages of devices, groups, rules and rollouts.
import { link } from '../core/router.js';
import { labelTerm, quote } from '../core/search.js';
import { writeGroup } from '../policy/group-name.js';

/** @param {string} id @param {string} [namespace] */
export const deviceHref = (id, namespace) => link(['devices', id], { namespace });

/**
 * The empty name stands for all groups of the namespace.
 * @param {string} [group]
 * @param {string} [namespace]
 */
export const groupHref = (group, namespace) => link(['groups', writeGroup(group)], { namespace });

/** @param {string} [group] @param {Params} [params] */
export const policyHref = (group, params) => link(['groups', writeGroup(group), 'policy'], params);

/** @param {string} [group] @param {Params} [params] */
export const groupDevicesHref = (group, params) =>
  link(['devices'], { q: group && `group:${quote(group)}`, ...params });

export const rolloutHref = (id = '', state = '') => link(['rollouts', id], { state });

/** The label key by which searches and counts select a device's agent. */
export const AGENT_LABEL = 'rollcall.agent';

export const labelHref = (key = '', value = '') => link(['devices'], { q: labelTerm(key, value) });
