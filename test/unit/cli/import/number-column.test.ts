import { expect } from 'chai';
import { read } from './fixture.ts';

/** In every table, the counter's value is 2050. */
const ACCEPTED = [
  ...[
    'next_val last_value LAST_NUMBER current_value seq AUTO_INCREMENT next_not_cached_value gen_value max_id max_value',
    'max MAX(value) coalesce zaehler 当前值 high_water_mark high_seqno block_end next_block_start last_version revision',
    'last_offset next_key last_increment_id message_id ceiling (next_hi+1)*50 current_value+increment',
    'batch_seq page_counter last_page max_batch_no',
  ].flatMap((names) => names.split(' ').map((name) => `name,${name}\norder,2050`)),
  'biz_tag,max_id,step,description,update_time\norder,2050,1000,,2026-01-01',
  'id,biz_type,begin_id,max_id,step,delta,remainder,version\n1,order,1,2050,100,1,0,3',
  'name,max_value,step,last_updated\norder,2050,50,1767225600',
  'name,next_val,block_size,limit\norder,2050,50,999999',
  'seq_name,max_value,step\n42,2050,10',
  'name,max_number,phone_number,last_error\norder,2050,555,',
  'uid,count,min,max\n42,17,1,2050',
  'prefix,last_no\n2026,2050',
];

/** A table, and the columns that its error recommends. */
const REJECTED: readonly (readonly [text: string, ...candidates: string[]])[] = [
  ...[
    'sequence_next_hi_value next_hi NextHigh nexthivalue hi_value block_no current_block next_segment max_lo limit',
    'upper_limit cache_size allocationSize initial_value minvalue seq_step id_increment lock_version last_updated',
    'table_rows worker_id year',
  ].flatMap((names) => names.split(' ').map((name) => [`name,${name}\norder,41`] as const)),
  ['sequencename,max_value\norder,2147483647'],
  ['name,maximum_value\norder,999999'],
  ['name,obergrenze\norder,999999999'],
  ['name,min_value,max_value\norder,1,5000'],
  ['name,max_value,increment_by\norder,99999,1'],
  ['name,next_value,max_lo\norder,41,49'],
  ['name,next_hi,max_value\norder,41,50000'],
  ['name,stand,max_seq\norder,2050,999999'],
  ['name,max_value\norder,50000\nrefund,2147483647'],
  ['uid,count(*)\n42,17'],
  ['ID,UNIQUE_KEY\n2050,0'],
  ['SEQ_NAME,SEQ_COUNT\norder,2050', 'SEQ_COUNT'],
  ['name,current,max_value\norder,2050,5000', 'current'],
  ['name,counter,max_id\norder,2050,999999', 'counter'],
  ['name,value,cache_size\norder,2050,20', 'value'],
  ['NAME_,VALUE_,REV_\norder,2050,3', 'VALUE_'],
  ['next_val,cache_size\n2050,20', 'next_val'],
  ['TABLE_NAME,VERSION,TABLE_ROWS,MAX_DATA_LENGTH,AUTO_INCREMENT\norder,10,7,0,2050', 'AUTO_INCREMENT'],
  [
    'schemaname,sequencename,start_value,min_value,max_value,increment_by,cycle,cache_size,last_value\n' +
      'public,order,1,1,2147483647,1,f,1,2050',
    'last_value',
  ],
  [
    'SEQUENCE_NAME,MIN_VALUE,MAX_VALUE,INCREMENT_BY,CYCLE_FLAG,CACHE_SIZE,LAST_NUMBER\norder,1,1E+28,1,N,20,2050',
    'LAST_NUMBER',
  ],
  [
    'name,object_id,start_value,increment,maximum_value,is_cached,current_value,last_used_value\n' +
      'order,5171,1,1,2147483647,1,2050,2050',
    'current_value',
    'last_used_value',
  ],
  [
    'next_not_cached_value,minimum_value,maximum_value,start_value,increment,cache_size,cycle_count\n' +
      '2050,1,9223372036854775806,1,1,1000,0',
    'next_not_cached_value',
  ],
];

describe('the choice of the number column', () => {
  for (const text of ACCEPTED)
    it(`takes the counter's value from ${JSON.stringify(text)}`, async () => {
      expect(await read(text)).to.deep.include({ error: undefined, seqs: [2050], warnings: [] });
    });

  for (const [text, ...candidates] of REJECTED)
    it(`rejects ${JSON.stringify(text)}, and recommends ${candidates.join(' or ') || 'no column'}`, async () => {
      const { error = '' } = await read(text);
      expect(error).to.include('--columns');
      const advice = /(?:give --columns|the number may be).*/.exec(error)?.[0] ?? '';
      expect(advice.match(/(?<=')\w+(?=')/g) ?? [], error).to.deep.equal(candidates);
      for (const list of error.match(/(?<=--columns=)\S+/g) ?? [])
        expect(await read(text, { columns: list.split(',') })).to.deep.include({ keys: ['order'], seqs: [2050] });
    });

  it("takes a round number in Leaf's max_id", async () => {
    for (const seq of [999_999, 1_000_000]) expect((await read(`biz_tag,max_id\na,${seq}`)).seqs).to.deep.equal([seq]);
  });

  it('takes a power of ten from a max_value that is the only number', async () => {
    expect((await read('name,max_value\na,1000000')).seqs).to.deep.equal([1_000_000]);
  });

  for (const text of ['next_hi\n41', 'name,next_hi\norder,41'])
    it(`says how to compute the number of ${JSON.stringify(text)}`, async () => {
      expect((await read(text)).error).to.include('max_lo + 1');
    });

  it('takes any column that --columns names seq', async () => {
    expect((await read('name,next_hi\norder,2050', { columns: ['key', 'seq'] })).seqs).to.deep.equal([2050]);
  });
});
